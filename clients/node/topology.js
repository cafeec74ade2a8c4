// Chooses the server of a PostgreSQL cluster for each statement, as a router does for MySQL.
'use strict';

const { readFileSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { Agents, warn } = require('./agents');
const { UNKNOWN, order } = require('./timestamp');

/** @import { Server } from './agents' */
/** @import { Timestamp } from './timestamp' */
/** @typedef {{ server: Server, replayed: string }} Standby A connection, and a token that its server has replayed. */

// All in milliseconds.
const STALENESS_MAX = 1000;
const STANDBY_WAIT = 100;
const CONNECT_WITHIN = 10_000;
/** After so long without a primary, the agents may be down while a released server works. */
const AGENTS_WITHIN = 3000;
const LAGGING_FOR = 5000;
const PAUSE = 20;
/** A token costs a round trip. A request with more commits gets the placeholder. */
const TOKENS_MAX = 10;

const ENTRY = /^(?:\[([\w:.]+)\]|([\w.-]+))(?::(\d{1,5}))?=(https?:\/\/(?:\[[\w:.]+\]|[\w.-]+)(?::\d{1,5})?\/?)$/;
const REFUSED_LOGIN = /^(22|28|3D|42|53)\w{3} |SASL|certificate|support SSL/;
const QUERY_CANCELED = '57014';

class Topology {
  #agents;
  /** @type {Server | undefined} */
  #lastPrimary;
  /** The primary's last token, and when that was requested. */
  #latest = { asked: -Infinity, token: '' };
  /** A write in this process may belong to any request, whose callback has lost its context. */
  #lastWrite = -Infinity;
  /** @type {Map<Server, number>} */
  #laggingUntil = new Map();
  /**
   * A request stays with one standby, or with the primary, so that its reads never go back in time.
   * @type {WeakMap<Timestamp, Server | undefined>}
   */
  #chosen = new WeakMap();

  /** @param {Agents} agents */
  constructor(agents) {
    this.#agents = agents;
  }

  /**
   * Connects to the primary, and waits for it during a change.
   * @template T
   * @param {(server: Server) => Promise<T>} openAt It must refuse a standby.
   */
  async connect(openAt, within = CONNECT_WITHIN) {
    const [deadline, { servers }] = [performance.now() + within, this.#agents];
    for (let next = this.#lastPrimary ? servers.indexOf(this.#lastPrimary) : 0; ; await sleep(PAUSE)) {
      const server = (await this.primary()) ?? servers[next++ % servers.length];
      try {
        const connection = await openAt(server);
        this.#lastPrimary = server;
        return connection;
      } catch (/** @type {any} */ error) {
        if (performance.now() > deadline || REFUSED_LOGIN.test(`${error.code} ${error.message}`)) throw error;
      }
    }
  }

  /** @returns {Promise<Server | undefined>} Nothing if the agents are down. */
  async primary() {
    for (; ; await sleep(PAUSE)) {
      const [primary] = this.#agents.serving('source');
      if (primary || performance.now() > this.#agents.primarySeen + AGENTS_WITHIN) return primary;
    }
  }

  get watched() {
    return this.#agents.watched;
  }

  /** @param {Timestamp} timestamp */
  stayAtPrimary(timestamp) {
    this.#chosen.set(timestamp, undefined);
  }

  /** @type {(primary: Server, timestamp?: Timestamp) => Promise<string>} */
  async tokenOfWrite(primary, timestamp) {
    this.#lastWrite = performance.now();
    return timestamp && timestamp._writes < TOKENS_MAX && !timestamp._responded ? this.#agents.token(primary) : UNKNOWN;
  }

  /**
   * The standby that this request should try.
   * @type {(timestamp: Timestamp, preferred?: Server) => Server | undefined}
   */
  standby(timestamp, preferred) {
    if (timestamp._mayWriteUnseen || timestamp._responded) return undefined;
    const standbys = this.#agents.serving('replica');
    if (!this.#chosen.has(timestamp)) {
      const costs = standbys.map((one) => 2 * Number(this.#isLagging(one)) + Number(one !== preferred) + Math.random());
      this.#chosen.set(timestamp, standbys[costs.indexOf(Math.min(...costs))]);
    }
    return standbys.find((one) => one === this.#chosen.get(timestamp));
  }

  /**
   * Whether the standby has the request's token, and all but the last second's commits.
   * @type {(standby: Standby, timestamp: Timestamp) => Promise<boolean>}
   */
  async isFresh(standby, timestamp) {
    const token = timestamp._entry(this.#latest.token);
    const began = timestamp._isStrong || !token ? timestamp._began : -Infinity;
    const latest = await this.#tokenSince(Math.max(began, this.#lastWrite, performance.now() - STALENESS_MAX), token);
    if (order(latest) < order(token)) timestamp.replace(token, latest);
    if (latest === UNKNOWN) return false;
    const isFresh = await this.#hasReplayed(standby, latest, this.#isLagging(standby.server) ? 0 : STANDBY_WAIT);
    if (isFresh) this.#laggingUntil.delete(standby.server);
    else this.#markLagging(standby.server);
    return isFresh;
  }

  /**
   * Returns if the primary should repeat the read. Any error of the statement itself then comes from there.
   * @type {(standby: Server, error: any) => void}
   */
  standbyFailed(standby, error) {
    if (error.code === QUERY_CANCELED || error.message === 'Query read timeout') throw error;
    if (error.severity === 'ERROR' || this.#isLagging(standby)) return;
    warn(`cannot read from the standby ${standby.host}:${standby.port}: ${error.message}`);
    this.#markLagging(standby);
  }

  /**
   * A token of the primary. The client's own may be forged, or miss a write that the package did not see.
   * @type {(since: number, atLeast: string) => Promise<string>}
   */
  async #tokenSince(since, atLeast) {
    if (this.#latest.asked > since && order(this.#latest.token) >= order(atLeast)) return this.#latest.token;
    const [asked, primary] = [performance.now(), await this.primary()];
    const token = primary ? await this.#agents.token(primary) : UNKNOWN;
    if (token !== UNKNOWN && asked > this.#latest.asked) this.#latest = { asked, token };
    return token;
  }

  /** @type {(standby: Standby, token: string, wait: number) => Promise<boolean>} */
  async #hasReplayed(standby, token, wait) {
    if (order(token) <= order(standby.replayed)) return true;
    if (await this.#agents.hasReplayed(standby.server, token, wait)) standby.replayed = token;
    return standby.replayed === token;
  }

  /** @param {Server} standby */
  #isLagging(standby) {
    return (this.#laggingUntil.get(standby) ?? 0) > performance.now();
  }

  /** @param {Server} standby */
  #markLagging(standby) {
    if (!this.#isLagging(standby)) this.#laggingUntil.set(standby, performance.now() + LAGGING_FOR);
  }
}

/** @param {string} path */
function readCa(path) {
  try {
    return readFileSync(path);
  } catch (cause) {
    throw new Error(`cannot read PLIMSOLL_CA, ${path}; write it with \`plimsoll config ca\``, { cause });
  }
}

/** @type {Map<string, Topology | undefined>} */
const topologies = new Map();

/**
 * The cluster that this server belongs to. Nothing for a plain server.
 * @type {(host: string, port: number) => Topology | undefined}
 */
function configured(host, port) {
  const address = `${host}:${port}`;
  if (topologies.has(address)) return topologies.get(address);
  const { PLIMSOLL_POSTGRES = '', PLIMSOLL_READ_TOKEN = '', PLIMSOLL_CA } = process.env;
  const servers = (PLIMSOLL_POSTGRES.match(/[^,\s]+/g) ?? []).map((entry) => {
    const match = ENTRY.exec(entry);
    if (!match) throw new Error(`PLIMSOLL_POSTGRES has "${entry}"; list each server as db1:5432=https://db1:7002`);
    return { host: match[1] ?? match[2], port: Number(match[3] ?? 5432), agent: match[4] };
  });
  for (const server of servers) {
    if (servers.some((other) => other.host !== server.host && other.host === new URL(server.agent).hostname)) {
      throw new Error(`PLIMSOLL_POSTGRES pairs ${server.host} with ${server.agent}; give each server its own agent`);
    }
  }
  let topology;
  if (servers.some((server) => server.host === host && server.port === port)) {
    // A token file can have older tokens on later lines.
    const [bearer] = PLIMSOLL_READ_TOKEN.trim().split(/\s/);
    topology = new Topology(new Agents(servers, bearer, PLIMSOLL_CA ? readCa(PLIMSOLL_CA) : undefined));
  } else if (servers.length) {
    warn(`${address} is not in PLIMSOLL_POSTGRES, so it is used as a plain server`);
  }
  topologies.set(address, topology);
  return topology;
}

exports.Topology = Topology;
exports.configured = configured;
