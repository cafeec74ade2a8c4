// One pg connection to one server of a PostgreSQL cluster.
'use strict';

const pg = require('pg');

const CONNECT_TIMEOUT = 2000;

class Link {
  /** A token that the standby has replayed. That holds only for this connection: a restart can set a standby back. */
  replayed = '';
  inTransaction = false;
  /** @type {Error | undefined} Why the connection has ended. */
  lost;
  /** @type {string[]} The SET statements that it has run. */
  settings = [];
  /** Resolves when the server is ready for another statement, which is later than an error arrives. */
  idle = Promise.resolve();
  isBusy = false;
  #resolveIdle = () => {};

  /**
   * @param {import('./agents').Server} server
   * @param {'primary' | 'standby'} role
   * @param {pg.ClientConfig} config
   */
  constructor(server, role, config) {
    const connectionTimeoutMillis = config.connectionTimeoutMillis || CONNECT_TIMEOUT;
    this.server = server;
    this.role = role;
    /** @type {any} The declared type lacks some of its members. */
    this.client = new pg.Client({ ...config, connectionTimeoutMillis, host: server.host, port: server.port });
    this.client.connection.on('readyForQuery', (/** @type {any} */ { status }) => (this.inTransaction = status !== 'I'));
    this.client.on('drain', () => this.#wake());
    for (const event of ['error', 'end']) {
      this.client.on(event, (/** @type {Error | undefined} */ error) => {
        this.lost ??= error ?? new Error('Connection terminated');
        this.abort();
        this.#wake();
      });
    }
  }

  async connect() {
    try {
      await this.client.connect();
      const { rowCount } = await this.client.query('SELECT WHERE pg_is_in_recovery()');
      if (this.role === (rowCount ? 'standby' : 'primary')) return this;
      throw new Error(`${this.server.host}:${this.server.port} is not a ${this.role}; check PLIMSOLL_POSTGRES and the cluster`);
    } catch (error) {
      void this.client.end();
      throw error;
    }
  }

  /** @param {string[]} settings */
  async apply(settings) {
    if (settings !== this.settings && settings.length) await this.query(settings.join('\n;'));
    this.settings = settings;
  }

  /** @param {...any} parameters */
  query(...parameters) {
    const result = this.client.query(...parameters);
    if (!this.lost && !this.isBusy) {
      this.isBusy = true;
      this.idle = new Promise((resolve) => (this.#resolveIdle = resolve));
    }
    return result;
  }

  /** @param {object} [query] By default the running one. */
  cancel(query = this.client._activeQuery ?? this.client.activeQuery) {
    /** @type {any} */
    const other = new pg.Client({ host: this.server.host, port: this.server.port });
    other.connection.on('error', () => this.abort());
    other.cancel(this.client, query);
  }

  abort() {
    this.client.connection.stream.destroy();
  }

  #wake() {
    this.isBusy = false;
    this.#resolveIdle();
  }
}

exports.Link = Link;
