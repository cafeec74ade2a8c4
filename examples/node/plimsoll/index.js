// Read-your-writes across Plimsoll routers, for Express applications that use mysql2.
'use strict';

const { instrument, waitForToken } = require('./mysql');
const { HEADER, Timestamp, requests } = require('./timestamp');

/** @import { IncomingMessage, ServerResponse } from 'node:http' */

/**
 * Reads the token from each request, and adds the newest one to the response: `app.use(plimsoll.middleware(pool))`.
 * @param {...import('mysql2/promise').Pool} pools
 * @returns {(request: IncomingMessage, response: ServerResponse, next: () => void) => void}
 */
function middleware(...pools) {
  pools.forEach(instrument);
  return (request, response, next) => {
    const timestamp = new Timestamp(request.headers[HEADER.toLowerCase()]?.toString(), request.headers.cookie);
    // Node calls writeHead before the first byte of every response, including streams and error pages.
    const writeHead = response.writeHead.bind(response);
    response.writeHead = (status, /** @type {any[]} */ ...rest) => {
      if (typeof rest.at(-1) === 'object') setHeaders(response, rest.pop() ?? {});
      if (timestamp.newest) response.setHeader(HEADER, timestamp.newest);
      if (timestamp.cookie) response.appendHeader('Set-Cookie', timestamp.cookie);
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
  const timestamp = requests.getStore();
  const request = new Request(input, init);
  if (timestamp?.newest) request.headers.set(HEADER, timestamp.newest);
  const response = await fetch(request);
  timestamp?.add(response.headers.get(HEADER));
  return response;
}

/** The running request's timestamp. Outside a request, an empty one. */
const current = () => requests.getStore() ?? new Timestamp();

module.exports = { HEADER, middleware, fetch: fetchWithToken, current, waitForToken };
