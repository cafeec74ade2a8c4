// Sends and records tokens on one mysql2 connection.
'use strict';

const { AsyncResource } = require('node:async_hooks');
const { mayWrite } = require('./statements');
const { UNKNOWN, requests } = require('./timestamp');

/** @import { Timestamp } from './timestamp' */
/** @typedef {(error: any, result?: any, columns?: any) => void} Callback */

/** A server refuses the first variable. The second has the servers' default list, and the token. */
const PROBE =
  "SET plimsoll_timestamp = '', session_track_system_variables = 'autocommit,character_set_client," +
  "character_set_connection,character_set_results,time_zone,plimsoll_timestamp'";
const SERVER_STATUS_IN_TRANS = 1;
const ER_UNKNOWN_SYSTEM_VARIABLE = 1193;
const ER_LOCK_DEADLOCK = 1213;
const HINT = /^\/\* plimsoll: request_token=\S+ \*\/ /;

/** @type {(token: string) => string} */
const hint = (token) => token && `/* plimsoll: request_token=${token} */ `;

/** Sets no token on the connection, so a pool can pass that between requests. */
class Session {
  #query;
  #isRouter = true;
  #inTransaction = false;
  #running = 0;
  /**
   * The statements that have finished and have no token yet, with their requests.
   * @type {Map<object, Timestamp>}
   */
  #writes = new Map();

  /** @param {(options: object, callback: Callback) => void} query The driver's own method. */
  constructor(query) {
    this.#query = query;
    query({ sql: PROBE }, (error) => (this.#isRouter = error?.errno !== ER_UNKNOWN_SYSTEM_VARIABLE));
  }

  /** The `request_token` for the next read, or an empty string. */
  token() {
    const timestamp = requests.getStore();
    if (!this.#isRouter) return '';
    // In a transaction, the question could take the error that tells the application of a rollback.
    if (timestamp?.newest === UNKNOWN && !timestamp._isStrong && !this.#inTransaction && !this.#running) {
      this.#latest((_error, token) => timestamp._isStrong || timestamp.replace(UNKNOWN, token));
    }
    return timestamp?.token ?? 'none';
  }

  /**
   * Call this before a statement. Returns the callback to use. A write without one gets no token.
   * @param {string} sql
   * @param {Callback} [callback]
   * @returns {Callback | undefined}
   */
  begin(sql, callback) {
    const [timestamp, write, writes] = [requests.getStore(), {}, mayWrite(sql)];
    if (writes) timestamp?._beginWrite(write);
    if (!callback) return undefined;
    this.#running += 1;
    return AsyncResource.bind((/** @type {Parameters<Callback>} */ ...reply) => {
      this.#running -= 1;
      const [error, result, columns] = reply;
      if (error?.sql) error.sql = error.sql.replace(HINT, '');
      const ok = error || columns ? undefined : [result].flat().at(-1);
      const tracked = ok?.stateChanges?.systemVariables?.plimsoll_timestamp;
      if (ok) this.#inTransaction = Boolean(ok.serverStatus & SERVER_STATUS_IN_TRANS);
      if (timestamp && (writes || tracked)) this.#writes.set(write, timestamp);
      if (!this.#writes.size || this.#inTransaction) return callback(...reply);

      const finished = this.#writes;
      this.#writes = new Map();
      /** @type {Callback} */
      const record = (failure, token) => {
        finished.forEach((request, each) => request._endWrite(each, token));
        // The application must learn of a rollback. Any other error must not make a committed write look failed.
        if (failure?.errno === ER_LOCK_DEADLOCK) callback(failure);
        else callback(...reply);
      };
      // Behind a later statement, or one that has timed out, the question would delay the callback.
      const mayAsk = this.#isRouter && !this.#running && (!error || (error.sqlState && !error.fatal));
      if (tracked || !mayAsk) record(null, tracked ?? UNKNOWN);
      else this.#latest(AsyncResource.bind(record));
    });
  }

  /** @param {Callback} callback */
  #latest(callback) {
    const options = { sql: 'SHOW PLIMSOLL GLOBAL TIMESTAMP', rowsAsArray: true, nestTables: false };
    this.#query(options, (error, rows) => callback(error, error ? UNKNOWN : String(rows[0][0])));
  }
}

exports.Session = Session;
exports.hint = hint;
