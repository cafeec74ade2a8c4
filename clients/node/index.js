// Read-your-writes on a Plimsoll cluster. `plimsoll/mysql2`, `plimsoll/pg` and `plimsoll/knex` connect the drivers.
'use strict';

const { instrument, waitForToken } = require('./mysql');
const { withDefaults } = require('./options');
const { HEADER, UNKNOWN, Timestamp, requests } = require('./timestamp');

/** @import { IncomingMessage, ServerResponse } from 'node:http' */

/**
 * Reads the token from each request, and adds the newest one to the response: `app.use(plimsoll.middleware())`.
 * @param {...(import('./options').Options | { getConnection: Function })} settings Options, and pools of plain mysql2.
 * @returns {(request: IncomingMessage, response: ServerResponse, next: () => void) => void}
 */
function middleware(...settings) {
  const options = withDefaults(Object.assign({}, ...settings.filter((one) => !('getConnection' in one))));
  settings.filter((one) => 'getConnection' in one).forEach(instrument);
  return ({ headers, method }, response, next) => {
    const strong = headers['plimsoll-consistency'] === 'strong';
    const header = headers[HEADER.toLowerCase()]?.toString();
    const timestamp = new Timestamp(header, headers.cookie, { method, strong, options });
    // Node calls writeHead before the first byte of every response, including streams and error pages.
    const writeHead = response.writeHead.bind(response);
    response.writeHead = (status, /** @type {any[]} */ ...rest) => {
      if (typeof rest.at(-1) === 'object') setHeaders(response, rest.pop() ?? {});
      const { token, cookies } = timestamp._respond();
      if (token) response.setHeader(HEADER, token);
      for (const cookie of cookies) response.appendHeader('Set-Cookie', cookie);
      return writeHead(status, rest[0]);
    };
    requests.run(timestamp, next);
  };
}

/**
 * Applies the headers that were passed to writeHead, which would otherwise replace the cookie.
 * @param {ServerResponse} response
 * @param {Record<string, string> | string[]} headers
 */
function setHeaders(response, headers) {
  const flat = Array.isArray(headers) ? headers : Object.entries(headers).flat();
  for (let at = 0; at < flat.length; at += 2) response.removeHeader(flat[at]);
  for (let at = 0; at < flat.length; at += 2) response.appendHeader(flat[at], flat[at + 1]);
}

/**
 * `fetch` for calls to your other services: sends the newest token, and keeps the one in the response.
 * @type {typeof fetch}
 */
async function fetchWithToken(input, init) {
  const timestamp = current();
  const request = new Request(input, init);
  for (const [name, value] of Object.entries(timestamp.headers())) request.headers.set(name, value);
  const response = await fetch(request);
  timestamp.add(response.headers.get(HEADER));
  return response;
}

/** The timestamp of the running request or scope. Elsewhere an empty one, and reads are strong. */
const current = () => requests.getStore() ?? new Timestamp('', '', { strong: true });

/**
 * Runs a background job, whose reads see the token's writes and its own. Without a token they are strong.
 * @template T
 * @param {string | null | undefined} token
 * @param {() => T | PromiseLike<T>} job
 * @returns {Promise<T>}
 */
async function scope(token, job) {
  const timestamp = new Timestamp(token || UNKNOWN);
  try {
    return await requests.run(timestamp, async () => await job());
  } finally {
    const response = timestamp._respond();
    if (timestamp._writes || response.token === UNKNOWN) current().add(response.token);
  }
}

module.exports = { HEADER, middleware, fetch: fetchWithToken, current, scope, waitForToken };
