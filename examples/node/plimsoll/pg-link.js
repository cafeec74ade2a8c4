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
  #wake = () => {};

  /**
   * @param {import('./agents').Server} server
   * @param {pg.ClientConfig} config
   */
  constructor(server, config) {
    const connectionTimeoutMillis = config.connectionTimeoutMillis || CONNECT_TIMEOUT;
    this.server = server;
    /** @type {any} The declared type lacks some of its members. */
    this.client = new pg.Client({ ...config, connectionTimeoutMillis, host: server.host, port: server.port });
    this.client.connection.on('readyForQuery', (/** @type {any} */ { status }) => (this.inTransaction = status !== 'I'));
    this.client.on('drain', () => this.#wake());
    for (const event of ['error', 'end']) {
      this.client.on(event, (/** @type {Error | undefined} */ error) => {
        this.lost ??= error ?? new Error('Connection terminated');
        this.client.connection.stream.destroy();
        this.#wake();
      });
    }
  }

  /** @param {'primary' | 'standby'} role */
  async connect(role) {
    try {
      await this.client.connect();
      const { rowCount } = await this.client.query('SELECT WHERE pg_is_in_recovery()');
      if (role === (rowCount ? 'standby' : 'primary')) return this;
      throw new Error(`${this.server.host}:${this.server.port} is not a ${role}; see \`plimsoll status\``);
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
    const idle = new Promise((resolve) => (this.#wake = () => resolve(undefined)));
    const result = this.client.query(...parameters);
    if (!this.lost) this.idle = idle;
    return result;
  }
}

module.exports = { Link };
