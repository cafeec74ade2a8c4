// Makes a query that is sent later behave as one that pg has taken at once.
'use strict';

/** @typedef {(error: any, result?: any) => void} Callback */

/** @type {(value: any) => unknown} */
const prepareValue = /** @type {any} */ (require('pg')).utils?.prepareValue ?? ((/** @type {any} */ value) => value);

/**
 * The caller may change or reuse its arguments.
 * @type {(query: any, values: any) => any}
 */
function snapshot(query, values) {
  const own = typeof query === 'string' ? { text: query } : { ...query, text: query.text, name: query.name };
  const given = values ?? query.values;
  return { ...own, callback: undefined, values: Array.isArray(given) ? given.map(serialize) : given };
}

/** @param {unknown} value */
function serialize(value) {
  try {
    const prepared = prepareValue(value);
    return Buffer.isBuffer(prepared) ? Buffer.from(prepared) : prepared;
  } catch {
    // pg reports this error when it sends the query.
    return value;
  }
}

/**
 * `query_timeout` includes the wait. `check` throws after it, so that the query is not sent late.
 * @type {(milliseconds: number, start: (check: () => void) => Promise<unknown>) => Promise<unknown>}
 */
function withTimeout(milliseconds, start) {
  /** @type {Error | undefined} */
  let expired;
  const result = start(() => {
    if (expired) throw expired;
  });
  if (!milliseconds) return result;
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject((expired = new Error('Query read timeout'))), milliseconds);
    void result.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

/** @type {(result: Promise<unknown>, callback?: Callback) => any} */
function settle(result, callback) {
  if (!callback) {
    return result.catch((error) => {
      Error.captureStackTrace(error);
      throw error;
    });
  }
  // An exception in the callback must not become a rejection.
  result.then(
    (value) => process.nextTick(callback, null, value),
    (error) => process.nextTick(callback, error),
  );
}

module.exports = { settle, snapshot, withTimeout };
