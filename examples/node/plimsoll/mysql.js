// Makes a mysql2 pool send the request's token with each statement, and record the token of each commit.
'use strict';

const { UNKNOWN, requests } = require('./timestamp');

/** @import { Pool, PoolConnection, QueryOptions } from 'mysql2/promise' */
/** @import { Timestamp } from './timestamp' */
/** @typedef {Record<string, string>} Hint */
/** @typedef {[any, any]} Result The rows or OK packet, and the columns. */
/** @typedef {(sql: any, values: any) => Promise<Result>} Run */

/** A token from the future holds a connection for this long. After that, a strong read takes its place. */
const MAX_WAIT = '500ms';
const STRONG = { consistency: 'strong' };
/** The servers' default list, and the token. */
const TRACK =
  "SET SESSION session_track_system_variables = 'autocommit,character_set_client," +
  "character_set_connection,character_set_results,time_zone,plimsoll_timestamp'";
const WRITES_NOTHING = /^\s*(SELECT\b[^;]*|BEGIN|START TRANSACTION[\w ,]*|ROLLBACK)(;\s*)?$/i;
/** The router refused the token, or no server reached it in time. The statement did not run. */
const UNUSABLE_TOKEN = /\(PLM(820|825|832|833)\)$/;
const CLIENT_QUERY_ATTRIBUTES = 1 << 27;
const SERVER_STATUS_IN_TRANS = 1;
const ER_LOCK_DEADLOCK = 1213;

/** @type {(hint: Hint) => string} */
const comment = (hint) => `/* plimsoll: ${Object.entries(hint).map((pair) => pair.join('=')).join(' ')} */ `;

/** One connection to a router. It sets no token on the session, so requests can share it in turn. */
class Session {
  /** A statement may have written, and its token is not recorded yet. */
  #pending = false;
  #inTransaction = false;
  /** A token that the session's reads are known to cover. */
  #covered = '';
  #connection;
  #hasAttributes;

  /** @param {any} connection The driver's callback connection, whose capabilities have no declared type. */
  constructor(connection) {
    this.#connection = connection.promise();
    this.#hasAttributes = connection.config.clientFlags & connection.serverCapabilityFlags & CLIENT_QUERY_ATTRIBUTES;
  }

  /**
   * @param {Timestamp} timestamp
   * @param {'query' | 'execute'} method
   * @param {QueryOptions} options
   * @param {unknown} values
   * @returns {Promise<Result>}
   */
  async run(timestamp, method, options, values) {
    this.#pending ||= !WRITES_NOTHING.test(options.sql);
    let result;
    try {
      result = await this.#after(timestamp, (hint) => this.#send(method, options, values, hint));
    } catch (error) {
      // A failed statement may have committed: a CALL, or a COMMIT whose outcome is unknown.
      if (this.#pending) await this.#record(timestamp);
      throw error;
    }
    const ok = result[1] ? undefined : result[0];
    const tracked = ok?.stateChanges?.systemVariables.plimsoll_timestamp;
    if (ok) this.#inTransaction = Boolean(ok.serverStatus & SERVER_STATUS_IN_TRANS);
    if (tracked || (this.#pending && !(ok && this.#inTransaction))) await this.#record(timestamp, tracked);
    return result;
  }

  /** @param {Timestamp} timestamp */
  async waitForToken(timestamp) {
    await this.#after(timestamp, async (hint) => hint && this.#wait(hint));
  }

  /**
   * @template T
   * @param {Timestamp} timestamp
   * @param {(hint?: Hint) => Promise<T>} send
   */
  async #after(timestamp, send) {
    const token = timestamp.newest;
    if (!token) return send();
    try {
      return await send({ after: token, max_wait: MAX_WAIT });
    } catch (error) {
      if (!(error instanceof Error && UNUSABLE_TOKEN.test(error.message))) throw error;
    }
    // A strong read sees every write that a real token could stand for.
    await this.#wait(STRONG);
    timestamp.replace(token, await this.#sessionToken());
    return send(STRONG);
  }

  /**
   * @param {'query' | 'execute'} method
   * @param {QueryOptions} options
   * @param {unknown} values
   * @param {Hint} [hint]
   * @returns {Promise<Result>}
   */
  async #send(method, options, values, hint) {
    // A statement takes only one hint, and a token in a prepared statement's text would fill the statement cache.
    if (hint && method === 'query' && !/plimsoll:/i.test(options.sql)) {
      options = { ...options, sql: comment(hint) + options.sql };
    } else if (hint && this.#hasAttributes) {
      const own = Object.entries(hint).map(([name, value]) => [`plimsoll_${name}`, value]);
      options = { ...options, attributes: { ...Object.fromEntries(own), ...options.attributes } };
    } else if (hint) {
      await this.#wait(hint);
    }
    return this.#connection[method](options, values);
  }

  /**
   * A session never reads older data than it has already read, so one read with the hint covers the later ones.
   * @param {Hint} hint
   */
  async #wait(hint) {
    if (hint.after === this.#covered) return;
    await this.#connection.query(`${comment(hint)}SELECT 1`);
    if (hint.after && !this.#inTransaction) this.#covered = hint.after;
  }

  /**
   * @param {Timestamp} timestamp
   * @param {string} [tracked] The token from the OK packet.
   */
  async #record(timestamp, tracked) {
    this.#pending = false;
    timestamp.add(tracked ?? (await this.#sessionToken()));
    this.#covered = tracked ?? this.#covered;
  }

  /** @returns {Promise<string>} */
  async #sessionToken() {
    try {
      const options = { sql: 'SHOW PLIMSOLL TIMESTAMP', rowsAsArray: true, nestTables: false };
      const [[[token]]] = await this.#connection.query(options);
      return String(token ?? '');
    } catch (error) {
      // The application must learn of a rollback. Any other error must not make a committed write look failed.
      if (/** @type {{ errno?: number }} */ (error).errno === ER_LOCK_DEADLOCK) throw error;
      return UNKNOWN;
    }
  }
}

/** @type {WeakMap<object, Session>} */
const sessions = new WeakMap();

/**
 * Changes the pool's `query`, `execute` and `getConnection`. Outside a request they work as before.
 * @param {Pool} pool
 */
function instrument(pool) {
  const getConnection = pool.getConnection.bind(pool);
  pool.getConnection = async () => {
    const connection = await getConnection();
    try {
      return await instrumentConnection(connection);
    } catch (error) {
      connection.destroy();
      throw error;
    }
  };
  for (const method of /** @type {const} */ (['query', 'execute'])) {
    pool[method] = async (/** @type {any} */ sql, /** @type {any} */ values = undefined) => {
      const connection = await pool.getConnection();
      return /** @type {Run} */ (connection[method])(sql, values).finally(() => connection.release());
    };
  }
}

/** @param {PoolConnection} connection The driver makes a new one around its callback connection at each checkout. */
async function instrumentConnection(connection) {
  const session = sessions.get(connection.connection) ?? new Session(connection.connection);
  if (!sessions.has(connection.connection)) await connection.query(TRACK);
  sessions.set(connection.connection, session);
  for (const method of /** @type {const} */ (['query', 'execute'])) {
    const plain = /** @type {Run} */ (connection[method].bind(connection));
    connection[method] = (/** @type {any} */ sql, /** @type {any} */ values = undefined) => {
      const timestamp = requests.getStore();
      const options = typeof sql === 'string' ? { sql } : sql;
      return timestamp ? session.run(timestamp, method, options, values) : plain(sql, values);
    };
  }
  connection.beginTransaction = async () => void (await connection.query('START TRANSACTION'));
  connection.commit = async () => void (await connection.query('COMMIT'));
  connection.rollback = async () => void (await connection.query('ROLLBACK'));
  return connection;
}

/**
 * Call this before reads that bypass `query` and `execute`: row streams, and the result of `prepare`.
 * @param {PoolConnection} connection
 */
async function waitForToken(connection) {
  const timestamp = requests.getStore();
  if (timestamp) await sessions.get(connection.connection)?.waitForToken(timestamp);
}

module.exports = { instrument, waitForToken };
