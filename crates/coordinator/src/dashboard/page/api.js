// The coordinator's HTTP API. docs/reference/http-api.md describes the types; only the fields used here are listed.

/** @typedef {{code: string, text: string}} Coded */
/**
 * @typedef {{phase: string, from: string | null, bytes: number, bytes_total: number, tables: number,
 *   tables_total: number, eta_seconds: number | null, error?: Coded | null}} Seeding
 */
/**
 * @typedef {{name: string, role: string, standing: string, live: boolean, serving: boolean, state: string,
 *   listen: string, server: {host: string, port: number} | null, flushed_lsn: number | null,
 *   applied_lsn: number | null, lag_records: number | null, lag_seconds: number | null, gtid: string | null,
 *   position: string | null, engine: string | null, differences: string[], pending_restart: string[],
 *   postgres?: {host: string, port: number, database: string, version: string | null},
 *   binlog?: {listen: string, readers: Reader[]},
 *   alarms: Coded[], seeding?: Seeding | null, performance: {flush: {most_us: number} | null}}} Member
 */
/** @typedef {{server_id: number, user: string, address: string, position: string, lag_records: number, lag_ms: number}} Reader */
/** @typedef {{name: string, acknowledged_lsn: number | null, lag_records: number | null, lag_seconds: number}} Consumer */
/** @typedef {{peer: string, listen: string | null, problem: string | null}} Router */
/** @typedef {{from: string, to: string, failover: boolean, seconds: number}} SourceChange */
/**
 * @typedef {{name: string, healthy: boolean, protection: string, reasons: Coded[], alarms: Coded[], source: string,
 *   epoch: number | null, generation: number | null, commit_lsn: number | null, handing_over: boolean,
 *   mode: string, paused: boolean, automatic_failover: boolean,
 *   complete: boolean, source_change: SourceChange | null, failed_without_loss: boolean,
 *   routers: Router[], missing_routers: Router[], risks: {member: string, failure: string, reason: string}[],
 *   waiting_for: string[], rule: string, members: Member[], consumers: Consumer[]}} Status
 */
/**
 * @typedef {{member: string, why_not: string | null, backlog: number, seconds: number, doubt: string | null,
 *   falls: number, commit_us: number | null}} Candidate
 */
/**
 * @typedef {{may_be_lost: number, may_fail: number, warnings: string[],
 *   losses: {lost: string, writes: string, waits_for: string | null}[]}} Quorum
 */
/** @typedef {{age_seconds: number, source: string, commits_per_second: number | null, latency_seconds: number | null}} Sample */
/** @typedef {{time: string, kind: string, text: string}} HistoryEvent */
/**
 * @typedef {{status: Status, readOnly: boolean, candidates: Candidate[], quorum: Quorum | null,
 *   activity: Sample[], events: HistoryEvent[] | null, received: number}} Snapshot
 */

/** A coordinator that takes longer counts as unreachable. */
const READ_TIMEOUT_MS = 3000;
const ACTION_TIMEOUT_MS = 15000;
const EVENTS_SHOWN = 100;
const TOKEN_KEY = 'plimsoll-token';

export class ApiError extends Error {
  /**
   * @param {string} text
   * @param {number} status 0 without a response
   * @param {{code?: string, leader?: string | null}} body
   */
  constructor(text, status, body = {}) {
    super(text);
    this.status = status;
    this.code = body.code;
    this.leader = body.leader;
  }
}

/** Not a cookie, so the browser never sends it by itself. */
let token = withStorage((storage) => storage.getItem(TOKEN_KEY));

/** @param {(storage: Storage) => string | null | void} use */
function withStorage(use) {
  try {
    return use(sessionStorage) ?? null;
  } catch {
    // Storage is blocked: the token lasts until the page is reloaded.
    return null;
  }
}

export const hasToken = () => token !== null;

/** @param {string | null} value */
export function setToken(value) {
  token = value;
  withStorage((storage) => (value === null ? storage.removeItem(TOKEN_KEY) : storage.setItem(TOKEN_KEY, value)));
}

/** @type {(method: string, path: string, timeout: number) => Promise<any>} */
async function request(method, path, timeout) {
  const headers = new Headers(token === null ? {} : { authorization: `Bearer ${token}` });
  const signal = AbortSignal.timeout(timeout);
  let response, body;
  try {
    response = await fetch(path, { method, headers, signal, cache: 'no-store' });
    body = await response.json();
  } catch {
    if (signal.aborted) throw new ApiError(`no answer within ${timeout / 1000} s`, 0);
    throw new ApiError(response ? `unexpected response, HTTP status ${response.status}` : 'the connection failed', 0);
  }
  if (!response.ok) throw new ApiError(body?.error ?? `HTTP status ${response.status}`, response.status, body ?? {});
  return body;
}

/** @param {string} path */
export const get = (path) => request('GET', path, READ_TIMEOUT_MS);

/** @param {string} path */
export const post = (path) => request('POST', path, ACTION_TIMEOUT_MS);

/** @returns {Promise<Snapshot>} */
export async function fetchSnapshot() {
  /** For routes that refuse while the cluster is set up, or the history is read. @param {string} path */
  const optional = (path) => get(path).catch((error) => (error.status === 503 ? null : Promise.reject(error)));
  const [status, { access }, candidates, activity, quorum, events] = await Promise.all([
    get('v1/status'),
    get('v1/access'),
    get('v1/successors'),
    get('v1/activity'),
    optional('v1/quorum'),
    optional(`v1/events?limit=${EVENTS_SHOWN}`),
  ]);
  return { status, readOnly: access !== 'full', candidates, activity, quorum, events, received: Date.now() };
}
