// Talks to the agents of a PostgreSQL cluster. Roles are polled in the background, so a dead one delays no request.
'use strict';

const http = require('node:http');
const https = require('node:https');
const { json } = require('node:stream/consumers');
const { setTimeout: sleep } = require('node:timers/promises');
const { UNKNOWN, requests } = require('./timestamp');

/** @typedef {{ host: string, port: number, agent: string }} Server */
/** @typedef {{ server: Server, role: 'primary' | 'standby', abort(): void }} Connection */

// All in milliseconds.
const TIMEOUT = 1000;
const POLL_EVERY = 200;
const POLL_WHILE_USED_WITHIN = 60_000;

/** @param {string} text */
const warn = (text) => process.emitWarning(text, 'Plimsoll');

class Agents {
  #headers;
  #http = new http.Agent({ keepAlive: true });
  #https;
  #used = 0;
  /** @type {Set<Server>} */
  #polled = new Set();
  /** @type {Map<Server, { at: number, role: string }>} */
  #roles = new Map();
  /** @type {Map<Server, string>} */
  #problems = new Map();
  /**
   * These are aborted when their server has lost its role, because a lost host would never answer.
   * @type {Set<Connection>}
   */
  watched = new Set();
  /** When an agent last reported a primary, or else when the polling began. */
  primarySeen = 0;

  /**
   * @param {Server[]} servers
   * @param {string} bearer
   * @param {Buffer} [ca]
   */
  constructor(servers, bearer, ca) {
    this.servers = servers;
    this.#headers = bearer ? { Authorization: `Bearer ${bearer}` } : {};
    this.#https = new https.Agent({ keepAlive: true, ca });
  }

  /**
   * The servers with this role, the most recently confirmed first.
   * @param {'source' | 'replica'} role
   */
  serving(role) {
    const now = (this.#used = performance.now());
    for (const server of this.servers.filter((one) => !this.#polled.has(one))) {
      this.#polled.add(server);
      this.primarySeen = now;
      requests.exit(() => void this.#poll(server));
    }
    return this.#reported(role);
  }

  /** @param {'source' | 'replica'} role */
  #reported(role) {
    const now = performance.now();
    const reports = [...this.#roles].filter(([, report]) => report.role === role && now - report.at < TIMEOUT);
    return reports.sort(([, one], [, other]) => other.at - one.at).map(([server]) => server);
  }

  /**
   * Covers every commit at this server so far.
   * @param {Server} primary
   * @returns {Promise<string>}
   */
  async token(primary) {
    if (!this.serving('source').includes(primary)) return UNKNOWN;
    return (await this.#get(primary, '/v1/token')).token ?? UNKNOWN;
  }

  /** @type {(standby: Server, token: string, wait: number) => Promise<boolean>} */
  async hasReplayed(standby, token, wait) {
    return (await this.#get(standby, `/v1/wait?after=${token}&timeout=${wait}ms`)).status === 200;
  }

  /** @param {Server} server */
  async #poll(server) {
    for (let role = 'source'; this.watched.size || performance.now() - this.#used < POLL_WHILE_USED_WITHIN; ) {
      const answer = await this.#get(server, `/v1/role?is=${role}`, { background: true });
      if (answer.role !== role && (answer.role === 'source' || answer.role === 'replica')) {
        role = answer.role;
        continue;
      }
      this.#roles.set(server, { at: performance.now(), role: answer.status === 200 ? role : '' });
      if (answer.status === 200 && role === 'source') this.primarySeen = performance.now();
      this.#abortOutdated(server);
      await sleep(POLL_EVERY, undefined, { ref: false });
    }
    this.#polled.delete(server);
  }

  /** @param {Server} server It has just been polled. */
  #abortOutdated(server) {
    const [role, hasPrimary] = [this.#roles.get(server)?.role, this.#reported('source').length > 0];
    const isOutdated = { primary: role !== 'source' && hasPrimary, standby: role !== 'replica' };
    for (const one of this.watched) if (one.server === server && isOutdated[one.role]) one.abort();
  }

  /**
   * @param {Server} server
   * @param {string} path
   * @returns {Promise<{ status?: number, role?: string, token?: string }>} Empty without an answer.
   */
  async #get(server, path, { background = false } = {}) {
    const [protocol, agent] = server.agent.startsWith('https:') ? [https, this.#https] : [http, this.#http];
    const signal = AbortSignal.timeout(TIMEOUT);
    let request;
    try {
      const sent = (request = protocol.get(new URL(path, server.agent), { agent, headers: this.#headers, signal }));
      if (background) sent.on('socket', (socket) => socket.unref());
      /** @type {http.IncomingMessage} */
      const response = await new Promise((resolve, reject) => sent.on('response', resolve).on('error', reject));
      const [answer, status] = [Object(await json(response)), response.statusCode];
      this.#report(server, status === 401 || status === 403 ? 'it refuses the read-only token' : '');
      return { ...answer, status };
    } catch (error) {
      if (request?.reusedSocket && !signal.aborted) return this.#get(server, path, { background });
      const cause = signal.aborted ? 'it does not answer' : error;
      this.#report(server, `${cause}; check \`plimsoll status\`, the URL and the CA file`);
      return {};
    }
  }

  /** @type {(server: Server, problem: string) => void} */
  #report(server, problem) {
    if (problem && !this.#problems.get(server)) warn(`cannot use the agent at ${server.agent}: ${problem}`);
    this.#problems.set(server, problem);
  }
}

exports.Agents = Agents;
exports.warn = warn;
