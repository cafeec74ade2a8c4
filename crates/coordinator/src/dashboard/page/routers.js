// The routers, and whether clients can write through each.

/** @import {Router, Status} from './api.js' */
import { state, table } from './dom.js';

export const ROUTER_UNUSABLE = 'PLM772';

/**
 * As `healthy`, but a router's trouble does not count. That alarm is raised only while the source works.
 * @param {Status} status
 */
export const sourceWorks = ({ healthy, complete, alarms }) =>
  healthy || (complete && alarms.some(({ code }) => code === ROUTER_UNUSABLE));

/** @type {(status: Status) => Router[]} */
export const allRouters = ({ routers, missing_routers }) =>
  [...routers, ...missing_routers.map((one) => ({ ...one, problem: one.problem ?? 'its connection to the coordinator has ended' }))];

/**
 * A router that listens on all interfaces is named by the address that it connects from.
 * @param {Router} router
 */
function address({ peer, listen }) {
  const host = peer.replace(/:\d+$/, '');
  return listen?.replace(/^(0\.0\.0\.0|\[::\])(?=:)/, host) ?? host;
}

/** @type {(status: Status, stale: boolean) => Element} */
export function routersView(status, stale) {
  /** @type {(router: Router) => Element} */
  const health = ({ problem }) => (stale ? state('unknown', 'unknown') : problem ? state('bad', problem) : state('ok', 'connected'));
  const routers = allRouters(status).sort((one, other) => address(one).localeCompare(address(other)));
  return table([['Address', 'text'], ['State', 'text']], routers.map((router) => [address(router), health(router)]));
}
