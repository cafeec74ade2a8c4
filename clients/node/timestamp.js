// What the reads of one request or job must see. schemas/token.md has the format of a token.
'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');
const { DEFAULTS } = require('./options');
const { UNKNOWN, Tokens, order } = require('./tokens');

const HEADER = 'Plimsoll-Timestamp';
/** A browser's reads are strong for so long after a request that may have written. */
const RECENT_SECONDS = 5;
/** The cookie of a browser that may have written and has no token. Its reads are strong, and `newest` stays empty. */
const NO_TOKEN = 'none';

/** Tracks each cluster's newest token that a request has received or created. */
class Timestamp {
  #tokens = new Tokens();
  #newest = '';
  #received;
  #options;
  #strong;
  /**
   * Connections that have written and have no token for that yet, with the newest token before their write.
   * @type {Map<object, string>}
   */
  #writers = new Map();
  _writes = 0;
  _began = performance.now();
  /** A callback that still has this context may belong to another request. */
  _responded = false;

  constructor(header = '', cookies = '', { method = '', strong = false, options = DEFAULTS } = {}) {
    const pairs = cookies.split(';').map((cookie) => cookie.trim().split('='));
    const own = pairs.filter(([name]) => name === options.cookieName).map(([, value]) => value);
    this.#options = options;
    this._mayWriteUnseen = method !== '' && !options.safeMethods.includes(method);
    const wrote = own.includes(NO_TOKEN) || pairs.some(([name]) => name === `${options.cookieName}_recent`);
    this.#strong = strong || wrote || this._mayWriteUnseen;
    this.#add([header, ...own.filter((value) => value !== NO_TOKEN)].join());
    this.#received = this.#newest;
  }

  /** Empty, a token, or a list with one for each cluster. It is safe in SQL comments and headers. */
  get newest() {
    return this.#newest;
  }

  /** What a job passes to `scope`: the newest token, or a placeholder if that may not cover every write. */
  get token() {
    return this._isStrong ? UNKNOWN : this.#newest;
  }

  /**
   * Takes untrusted, comma-separated tokens, such as the header in another service's response.
   * @param {string | null | undefined} header
   */
  add(header) {
    const before = this.#newest;
    this.#add(header ?? '');
    if (this.#newest !== before) this._writes += 1;
  }

  /**
   * Replaces a token with one that covers all that it could stand for in that cluster.
   * @param {string} unusable
   * @param {string} fresh
   */
  replace(unusable, fresh) {
    this.#tokens.replace(unusable, fresh);
    this.#newest = this.#tokens.toString();
  }

  /**
   * The headers for a request to another service.
   * @returns {Record<string, string>}
   */
  headers() {
    return {
      ...(this.#newest && { [HEADER]: this.#newest }),
      ...(this._isStrong && { 'Plimsoll-Consistency': 'strong' }),
    };
  }

  /** Set only if the token changed, so that a slow read does not overwrite the cookie of a later write. */
  get cookie() {
    const token = this.#newest || (this.#unknown && NO_TOKEN);
    return token === this.#received ? '' : this.#cookie('', token);
  }

  /** The response's header and cookies. */
  _respond() {
    this._responded = true;
    const recent = this.#unknown || this._writes ? `${this.#cookie('_recent', '1')}; Max-Age=${RECENT_SECONDS}` : '';
    return { token: this.#unknown || this.#newest, cookies: [this.cookie, recent].filter(Boolean) };
  }

  get _isStrong() {
    return this.#strong || this._responded || this.#writers.size > 0;
  }

  /** @param {string} header */
  #add(header) {
    this.#tokens.add(header);
    this.#newest = this.#tokens.toString();
  }

  /** @param {string} like */
  _entry(like) {
    return this.#tokens.entry(like);
  }

  /** @param {object} writer */
  _beginWrite(writer) {
    if (!this.#writers.has(writer)) this.#writers.set(writer, this.#newest);
  }

  /**
   * @param {object} writer
   * @param {string} token It covers everything that was committed before the write, so it also ends a forged one.
   */
  _endWrite(writer, token) {
    this.replace(this.#writers.get(writer) ?? '', token);
    this.#writers.delete(writer);
    this.#strong ||= token === UNKNOWN;
    this._writes += 1;
  }

  /** The placeholder, if the request may have written something that no token covers. */
  get #unknown() {
    return this.#writers.size || (this._mayWriteUnseen && !this._writes) ? UNKNOWN : '';
  }

  /** @type {(suffix: string, value: string) => string} */
  #cookie(suffix, value) {
    const { cookieName, cookieDomain, cookieAttributes } = this.#options;
    return `${cookieName}${suffix}=${value}; ${cookieAttributes}${cookieDomain && `; Domain=${cookieDomain}`}`;
  }
}

/** @type {AsyncLocalStorage<Timestamp>} */
const requests = new AsyncLocalStorage();

exports.HEADER = HEADER;
exports.UNKNOWN = UNKNOWN;
exports.Timestamp = Timestamp;
exports.order = order;
exports.requests = requests;
