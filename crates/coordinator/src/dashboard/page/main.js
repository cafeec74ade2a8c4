// Polls the coordinator, and shows the sign-in form, the cluster, or why its state is unknown.

/** @import {Snapshot} from './api.js' */
/** @import {Verdict} from './verdict.js' */
import { setUpActions, showActions } from './actions.js';
import { showAlarms } from './alarms.js';
import { ApiError, fetchSnapshot, hasToken, setToken } from './api.js';
import { LATENCY, RATE, chartView } from './charts.js';
import { byId, update } from './dom.js';
import { failoverView } from './failover.js';
import { localTime } from './format.js';
import { historyView, recentView } from './history.js';
import { consumersView, membersView, readersView } from './members.js';
import { allRouters, routersView } from './routers.js';
import { topologyView } from './topology.js';
import { factsView, judge, judgeFailure, verdictView } from './verdict.js';

const POLL_MS = 1000;
/** Older data is not shown as current. Timers stop while a laptop sleeps or a tab is in the background. */
const STALE_MS = 5000;

/** @type {Snapshot | null} */
let last = null;
/** Numbers the polls, so that the answer to an earlier one is ignored. */
let poll = 0;
let timer = 0;

/** @type {(verdict: Verdict, stale: boolean) => void} */
function show(verdict, stale) {
  document.title = `${verdict.title} · ${last?.status.name ?? 'Plimsoll'}`;
  byId('sign-in').hidden = true;
  byId('summary').hidden = byId('controls').hidden = false;
  byId('summary').className = verdict.level;
  byId('sign-out').hidden = !hasToken();
  byId('panels').hidden = !last;
  byId('panels').className = stale ? 'stale' : '';
  byId('stale').hidden = !stale;
  update(byId('connection'), stale ? 'No current data' : 'Live');
  update(byId('verdict'), ...verdictView(verdict));
  update(byId('facts'), ...(last && !stale ? factsView(last.status) : []));
  update(byId('recent'), ...(last && !stale ? recentView(last.events, last.received) : []));
  showActions(stale ? null : last);
  if (!last) return;
  const { status, activity, events, received } = last;
  update(byId('cluster'), status.name);
  update(byId('stale'), `Below is the last known state, from ${localTime(received)}. It may have changed since.`);
  showAlarms(status, verdict);
  update(byId('topology'), topologyView(status, stale));
  update(byId('failover'), ...failoverView(last));
  update(byId('rate'), ...chartView(activity, RATE));
  update(byId('latency'), ...chartView(activity, LATENCY));
  update(byId('members'), membersView(status, stale));
  byId('routers-panel').hidden = allRouters(status).length === 0;
  update(byId('routers'), routersView(status, stale));
  byId('readers-panel').hidden = !status.members.some(({ binlog }) => binlog);
  update(byId('readers'), readersView(status.members));
  update(byId('history'), historyView(events));
  update(byId('consumers'), consumersView(status.consumers));
}

/** @param {string} error */
function showSignIn(error) {
  [last, poll] = [null, poll + 1];
  clearTimeout(timer);
  setToken(null);
  showActions(null);
  document.title = 'Sign in · Plimsoll';
  /** @type {HTMLDialogElement} */ (byId('confirm')).close();
  for (const id of ['summary', 'controls', 'panels']) byId(id).hidden = true;
  for (const id of ['connection', 'cluster']) update(byId(id));
  byId('sign-in').hidden = false;
  update(byId('sign-in-error'), error);
  byId('token').focus();
}

async function refresh() {
  clearTimeout(timer);
  const own = ++poll;
  if (last && Date.now() - last.received > STALE_MS && byId('stale').hidden) {
    show({ level: 'unknown', title: 'Reconnecting', detail: 'The state of the cluster is unknown.' }, true);
  }
  const result = await fetchSnapshot().catch((/** @type {Error} */ error) => error);
  if (own !== poll) return;
  timer = setTimeout(refresh, POLL_MS);
  try {
    if (result instanceof Error) throw result;
    last = result;
    show(judge(result), false);
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) {
      showSignIn(hasToken() ? 'The coordinator did not accept the token.' : '');
    } else if (error instanceof ApiError) {
      show(judgeFailure(error), true);
    } else {
      last = null;
      const advice = 'Reload it, in case the coordinator was upgraded, or run `plimsoll status`.';
      show({ level: 'unknown', title: 'This page cannot show the status', detail: String(error), advice }, true);
    }
  }
}

byId('sign-in').addEventListener('submit', (event) => {
  event.preventDefault();
  const input = /** @type {HTMLInputElement} */ (byId('token'));
  const token = input.value.trim();
  input.value = '';
  if (!/^[!-~]+$/.test(token)) return showSignIn('A token is one line of printable ASCII characters, without spaces.');
  setToken(token);
  refresh();
});
byId('sign-out').addEventListener('click', () => showSignIn(''));
document.addEventListener('visibilitychange', () => {
  if (!document.hidden && byId('sign-in').hidden) refresh();
});
setUpActions(refresh);
refresh();
