// A pg client that follows the primary, and sends reads outside transactions to a standby.
'use strict';

const pg = require('pg');
const { Link } = require('./pg-link');
const { settle, snapshot, withTimeout } = require('./pg-query');
const { isRepeatable, isSetting, leavesSessionState, mayWrite, suitsStandby } = require('./statements');
const { requests } = require('./timestamp');
const { configured } = require('./topology');

/** @import { Server } from './agents' */
/** @import { Timestamp } from './timestamp' */
/** @import { Topology } from './topology' */
/** @import { Callback } from './pg-query' */

/** With more different SET statements, a client stays on the primary. */
const SETTINGS_MAX = 32;

/** @type {new (config: any) => any} Pools and ORMs use members that the declared type lacks. */
const Base = pg.Client;

/** Its own socket is never opened. */
class Client extends Base {
  #topology;
  #config;
  /** @type {Link | undefined} */
  #primary;
  /** @type {Map<Server, Link>} */
  #standbys = new Map();
  /** @type {string[]} */
  #settings = [];
  #hasSessionState = false;
  #hasWritten = false;
  /** @type {Timestamp | undefined} The request whose write has no token yet. */
  #writer;
  /** @type {Promise<unknown>} */
  #queue = Promise.resolve();
  #queued = 0;
  /** @type {Map<string, string>} The text of each named statement, which another server may not have yet. */
  #named = new Map();

  /** @param {string | pg.ClientConfig} [config] */
  constructor(config) {
    super(config);
    const own = typeof config === 'string' ? {} : config;
    const parsed = { ...this.connectionParameters, password: this.password, connectionString: undefined };
    this.#config = { ...own, ...parsed, types: this };
    this.#topology = /** @type {Topology} */ (configured(this.host, this.port));
    if (!this.#topology) return new Base(config);
  }

  /** @param {Callback} [callback] */
  connect(callback) {
    const connect = async () => {
      if (this._connected) throw new Error('Client has already been connected. You cannot reuse a client.');
      this._connected = true;
      await this.#currentPrimary();
      this.emit('connect');
      return this;
    };
    return settle(this.#enqueue(connect), callback);
  }

  /** @type {(query: any, values?: any, callback?: Callback) => any} */
  query(query, values, callback) {
    if (query == null) return super.query(query);
    if (typeof values === 'function') [values, callback] = [undefined, values];
    if (typeof query.submit === 'function') return this.#submit(query, callback);
    const [own, timestamp] = [snapshot(query, values), requests.getStore()];
    if (own.name) this.#named.set(own.name, (own.text ??= this.#named.get(own.name)));
    const result = withTimeout(own.query_timeout || this.#config.query_timeout, (check) =>
      this.#enqueue(() => this.#run(String(own.text), timestamp, (link) => (check(), link.query({ ...own })))),
    );
    return settle(result, callback ?? query.callback);
  }

  /**
   * A cursor or stream, which reports its own results.
   * @type {(query: any, callback?: Callback) => any}
   */
  #submit(query, callback) {
    const [timestamp, sql] = [requests.getStore(), String(query.text ?? query.cursor?.text)];
    query.callback ??= callback;
    /** @param {Link} primary */
    const send = (primary) => void this.#begin(primary, sql, timestamp).query(query);
    // At once if possible, because a cursor ignores a `close` that comes before.
    const idle = !this.#queued && !this._ending && !this.#primary?.lost && this.#primary;
    if (idle) send(idle);
    const submitted = this.#enqueue(async () => idle || send(await this.#currentPrimary()));
    submitted.catch((error) => idle || query.handleError(error, this.connection));
    return query;
  }

  /** @type {(client: Client, query: object) => void} */
  cancel(client, query) {
    if (#primary in client) client.#primary?.cancel(query);
    else super.cancel(client, query);
  }

  /** Returns whether a read was running there. */
  _cancelAtStandby() {
    const running = [...this.#standbys.values()].find((link) => link.isBusy);
    running?.cancel();
    return Boolean(running);
  }

  /** @param {Callback} [callback] */
  end(callback) {
    const ended = Promise.all(this.#links().map((link) => link.client.end()));
    if (!this._ending) void ended.then(() => this.emit('end'));
    this._ending = true;
    return settle(ended.then(() => undefined), callback);
  }

  ref() {
    for (const link of this.#links()) link.client.ref();
  }

  unref() {
    for (const link of this.#links()) link.client.unref();
  }

  getTransactionStatus() {
    return this.#primary?.client.getTransactionStatus() ?? null;
  }

  #links() {
    return [...this.#standbys.values(), ...(this.#primary ? [this.#primary] : [])].filter((link) => !link.lost);
  }

  /** Whether the next statement depends on nothing in the connection to the primary. */
  #isFree() {
    return !this.#hasSessionState && !this.#primary?.inTransaction;
  }

  /** @param {() => Promise<unknown>} step */
  #enqueue(step) {
    this.#queued += 1;
    const result = this.#queue.then(() => (this.#checkOpen(), step()));
    const finish = async () => {
      this.#queued -= 1;
      for (const link of this.#links()) await link.idle;
      await this.#record();
      if (!this.#queued) this.emit('drain');
    };
    this.#queue = result.then(finish, finish);
    return result;
  }

  #checkOpen() {
    if (!this._ending) return;
    void this.end();
    throw new Error(`Client ${this._queryable ? 'was closed' : 'has encountered a connection error'} and is not queryable`);
  }

  /** @type {(sql: string, timestamp: Timestamp | undefined, send: (link: Link) => Promise<unknown>) => Promise<unknown>} */
  async #run(sql, timestamp, send) {
    const wasFree = this.#isFree();
    const read = timestamp && wasFree && suitsStandby(sql) && (await this.#readAtStandby(timestamp, send));
    if (read) return read;
    for (let attempt = 1; ; attempt++) {
      const primary = this.#begin(await this.#currentPrimary(), sql, timestamp);
      try {
        const result = await send(primary);
        if (wasFree && isSetting(sql)) {
          primary.settings = this.#settings = [...this.#settings.filter((other) => other !== sql), sql];
          this.#hasSessionState = this.#settings.length > SETTINGS_MAX;
        }
        await this.#record();
        return result;
      } catch (/** @type {any} */ error) {
        if (error.severity !== 'FATAL' && !primary.lost) throw error;
        await primary.idle;
        // pg_terminate_backend has the same code as a shutdown, so only a new transaction is repeated after it.
        const mayRepeat = isRepeatable(sql) && !(error.code === '57P01' && suitsStandby(sql));
        if (!(wasFree && mayRepeat && attempt === 1) || this._ending) throw this.#fail(error);
      }
    }
  }

  /** @type {(timestamp: Timestamp, send: (link: Link) => Promise<unknown>) => Promise<unknown>} */
  async #readAtStandby(timestamp, send) {
    const server = this.#topology.standby(timestamp, [...this.#standbys.keys()].at(-1));
    if (!server) return undefined;
    try {
      let standby = this.#standbys.get(server);
      if (!standby || standby.lost) this.#standbys.set(server, (standby = await this.#open(server, 'standby')));
      this.#checkOpen();
      await standby.apply(this.#settings);
      if (await this.#topology.isFresh(standby, timestamp)) return await send(standby);
    } catch (error) {
      if (this._ending) throw error;
      this.#topology.standbyFailed(server, error);
    }
  }

  /** @type {(primary: Link, sql: string, timestamp: Timestamp | undefined) => Link} */
  #begin(primary, sql, timestamp) {
    this.#hasSessionState ||= leavesSessionState(sql) && !(this.#isFree() && isSetting(sql));
    if (timestamp && !isSetting(sql)) this.#topology.stayAtPrimary(timestamp);
    if (mayWrite(sql)) {
      [this.#hasWritten, this.#writer] = [true, timestamp];
      timestamp?._beginWrite(this);
    }
    return primary;
  }

  async #currentPrimary() {
    const old = this.#primary;
    if (old && !this.#isFree()) return old;
    if (old && ((await this.#topology.primary()) ?? old.server) === old.server && !old.lost) return old;
    old?.abort();
    try {
      const within = this.#config.connectionTimeoutMillis || undefined;
      const primary = await this.#topology.connect((server) => this.#open(server, 'primary'), within);
      [this.#primary, this.processID, this.secretKey] = [primary, primary.client.processID, primary.client.secretKey];
      this.#checkOpen();
      primary.client.on('error', (/** @type {Error} */ error) => {
        if (primary === this.#primary && !this.#isFree()) this.#fail(error);
      });
      await primary.apply(this.#settings);
      return primary;
    } catch (error) {
      if (old) this.#fail(error);
      [this._queryable, this._ending] = [false, true];
      throw error;
    }
  }

  /** @type {(server: Server, role: 'primary' | 'standby') => Promise<Link>} */
  #open(server, role) {
    const link = new Link(server, role, this.#config);
    this.#topology.watched.add(link);
    link.client.connection.once('end', () => this.#topology.watched.delete(link));
    for (const event of ['notice', 'notification']) link.client.on(event, this.emit.bind(this, event));
    link.client.connection.on('parameterStatus', this.connection.emit.bind(this.connection, 'parameterStatus'));
    return link.connect();
  }

  async #record() {
    const [writer, primary] = [this.#writer, this.#primary];
    if (!this.#hasWritten || !primary || primary.inTransaction || primary.isBusy || primary.lost) return;
    this.#hasWritten = false;
    const token = await this.#topology.tokenOfWrite(primary.server, writer);
    if (!this.#hasWritten || this.#writer !== writer) writer?._endWrite(this, token);
  }

  /**
   * Ends the client, so that the rest of a transaction cannot run on another connection.
   * @param {unknown} error
   */
  #fail(error) {
    if (this._ending) return error;
    this._queryable = false;
    void this.end();
    if (this.listenerCount('error')) this.emit('error', error);
    return error;
  }
}

module.exports = { Client };
