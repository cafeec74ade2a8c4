// The tokens of one HTTP request. schemas/token.md has their format.
'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');

const HEADER = 'Plimsoll-Timestamp';
const COOKIE = 'plimsoll_timestamp';
/** Stands for a malformed or missing token. It sorts last and routers refuse it, so the next read is a strong one. */
const UNKNOWN = `a${'_'.repeat(27)}`;
const TOKEN = /^a[A-Za-z0-9_-]{27}$/;

/** @type {(token: string) => bigint} */
const order = (token) => (token ? Buffer.from(token.slice(1), 'base64url').readBigUInt64BE(8) : -1n);
/** @type {(one: string, other: string) => string} */
const newer = (one, other) => (order(other) > order(one) ? other : one);

/** Tracks the newest token that a request has received or created. */
class Timestamp {
  /** @type {Set<string>} */
  #tokens = new Set();
  #newest = '';
  #received;

  constructor(header = '', cookies = '') {
    const own = cookies.split(';').filter((cookie) => cookie.trim().startsWith(`${COOKIE}=`));
    this.add([header, ...own.map((cookie) => cookie.slice(cookie.indexOf('=') + 1))].join());
    this.#received = this.#newest;
  }

  /** Empty, or 28 characters that are safe in SQL comments and headers. */
  get newest() {
    return this.#newest;
  }

  /**
   * Takes untrusted, comma-separated tokens, such as the header in another service's response.
   * @param {string | null | undefined} header
   */
  add(header) {
    const texts = (header ?? '').split(',').map((text) => text.trim());
    const token = texts.map((text) => (text === '' || TOKEN.test(text) ? text : UNKNOWN)).reduce(newer);
    this.#tokens.add(token);
    this.#newest = newer(this.#newest, token);
  }

  /**
   * Replaces a token with that of a strong read.
   * @param {string} unusable
   * @param {string} fresh
   */
  replace(unusable, fresh) {
    this.#tokens.delete(unusable);
    this.#newest = [...this.#tokens].reduce(newer, '');
    this.add(fresh);
  }

  /** Set only if the token changed, so that a slow read does not overwrite the cookie of a later write. */
  get cookie() {
    return this.#newest === this.#received ? '' : `${COOKIE}=${this.#newest}; Path=/; HttpOnly; SameSite=Lax`;
  }
}

/** @type {AsyncLocalStorage<Timestamp>} */
const requests = new AsyncLocalStorage();

module.exports = { HEADER, UNKNOWN, Timestamp, requests };
