// The answer at the top of the page: is the data protected, and if not, what is to be done?

/** @import {ApiError, Coded, Snapshot, Status} from './api.js' */
/** @import {Level} from './dom.js' */
import { html, icon, message, reported } from './dom.js';
import { isProtected } from './failover.js';
import { NONE, count, duration, plural } from './format.js';
import { ROUTER_UNUSABLE, allRouters, sourceWorks } from './routers.js';

/** @typedef {{level: Level, title: string, detail: string, advice?: string, problem?: Coded, leader?: string}} Verdict */
/** @typedef {{text: string, advice: string}} Caveat */

const PROTECTION_UNKNOWN = 'PLM227';
const QUORUM_DEGRADED = 'PLM425';
/** Errant transactions, and those of a former source that are not in the log. */
const STRAY_WRITES = ['PLM531', 'PLM579', 'PLM744', 'PLM755'];
const NOT_PROTECTED = 'Your data is not protected';
/** A promotion that takes longer is an outage. */
const USUAL_CHANGE_SECONDS = 10;

/** @type {(level: Level, title: string, problem: Coded | undefined) => Verdict} */
function because(level, title, problem) {
  if (!problem) return { level, title, detail: 'The source is not ready.', advice: 'Check its state under Members.' };
  const detail = `${problem.code}: ${problem.text}`;
  return { level, title, detail, advice: `Follow the resolution of ${problem.code} under Alarms.`, problem };
}

/** @type {(snapshot: Snapshot) => Verdict} */
export function judge(snapshot) {
  const { status, quorum } = snapshot;
  const reason = status.reasons.find(({ code }) => code !== PROTECTION_UNKNOWN);
  if (status.generation === null) return because('warn', 'The cluster is being set up', status.alarms[0]);
  if (status.mode === 'observe') return judgeChange(status) ?? judgeObserved(status);
  const change = !reason && judgeChange(status);
  if (change) return change;
  const problem = reason ? because('bad', NOT_PROTECTED, reason) : (judgeWrites(status) ?? judgeData(snapshot));
  const gaps = failoverGaps(snapshot);
  if (problem) return { ...problem, title: [problem.title, ...gaps.map(({ text }) => text)].join('; ') };
  const all = [...gaps, ...otherCaveats(status)];
  if (all.length === 0 && status.automatic_failover && status.risks.length > 0) {
    all.push({ text: 'one failure can stop writes', advice: 'See which under “If the source failed now”.' });
  }
  const survives = quorum ? `, so it survives the loss of ${plural(quorum.may_be_lost, 'member')}` : '';
  const detail = `A COMMIT returns only when the quorum has it on disk${survives}.`;
  if (all.length === 0) return { level: 'ok', title: 'Your data is protected', detail };
  const title = `Your data is protected, but ${new Intl.ListFormat('en-US').format(all.map(({ text }) => text))}`;
  return { level: 'warn', title, detail, advice: all.map(({ advice }) => advice).join(' ') };
}

/** @type {(status: Status) => Verdict | undefined} */
function judgeChange({ source_change: change, handing_over, alarms }) {
  if (!change) return undefined;
  const { from, to, failover, seconds } = change;
  const name = failover ? 'failover' : 'switchover';
  if (!handing_over && seconds > USUAL_CHANGE_SECONDS) {
    return because('bad', `Writes are blocked: the ${name} to ${to} began ${duration(seconds)} ago`, alarms[0]);
  }
  if (failover) return { level: 'bad', title: 'Failover in progress', detail: `${from} has failed. Writes resume when ${to} is ready.` };
  return { level: 'warn', title: 'Switchover in progress', detail: `${from} hands over to ${to}. Writes pause until ${to} is ready.` };
}

/** @type {(status: Status) => Verdict} */
function judgeObserved(status) {
  if (!sourceWorks(status)) return because('bad', `${NOT_PROTECTED}, and replication is interrupted`, status.alarms[0]);
  const detail = 'The cluster is in observe mode: COMMITs do not wait for the quorum, and there is no automatic failover.';
  const first = status.members.length < 3 ? 'Add members until there are three, then' : 'When the replicas have caught up,';
  return { level: 'warn', title: NOT_PROTECTED, detail, advice: `${first} run \`plimsoll protect on\`.` };
}

/** @type {(status: Status) => Verdict | undefined} */
function judgeWrites(status) {
  const { alarms, members, reasons, source } = status;
  if (!sourceWorks(status)) {
    const reports = members.some(({ name, live }) => name === source && live);
    return because('bad', reports ? 'Writes are blocked' : 'The source is not reporting', alarms[0] ?? reasons[0]);
  }
  if (status.healthy || allRouters(status).some(({ problem }) => !problem)) return undefined;
  return because('bad', 'No router takes writes', alarms.find(({ code }) => code === ROUTER_UNUSABLE));
}

/** @type {(snapshot: Snapshot) => Verdict | undefined} */
function judgeData({ status, quorum }) {
  const stray = status.alarms.find(({ code }) => STRAY_WRITES.includes(code));
  // The coordinator puts the member's name first.
  if (stray) return because('bad', `${stray.text.split(':')[0]} has writes that the cluster lacks`, stray);
  if (status.protection !== 'protected') return because('warn', 'Protection is not confirmed yet', status.reasons[0]);
  const degraded = status.alarms.find(({ code }) => code === QUORUM_DEGRADED);
  if (degraded) return because('warn', 'Protection is reduced', degraded);
  if (quorum?.may_be_lost !== 0) return undefined;
  const detail = `Losing one member's disk can lose acknowledged transactions. Quorum policy: ${status.rule}.`;
  return { level: 'warn', title: 'Your data has no redundancy', detail, advice: 'Run `plimsoll quorum explain` to see what is missing.' };
}

/**
 * Why a failed source would stay. No other problem hides these.
 * @type {(snapshot: Snapshot) => Caveat[]}
 */
function failoverGaps({ status, candidates }) {
  const gaps = [];
  if (status.paused) gaps.push({ text: 'failover is paused', advice: 'Resume failover when the maintenance is over.' });
  if (candidates.every(({ why_not }) => why_not !== null)) {
    gaps.push({ text: 'no replica can take over', advice: 'See the reasons under “If the source failed now”.' });
  }
  return gaps;
}

/** @type {(status: Status) => Caveat[]} */
function otherCaveats(status) {
  const [caveats, routers] = [/** @type {Caveat[]} */ ([]), allRouters(status)];
  const failing = routers.filter(({ problem }) => problem).length;
  if (failing > 0) {
    const text = `${failing} of ${plural(routers.length, 'router')} ${failing === 1 ? 'is' : 'are'} failing`;
    caveats.push({ text, advice: 'See which under Routers.' });
  }
  const alarms = status.alarms.filter(({ code }) => code !== ROUTER_UNUSABLE).length;
  if (alarms > 0) {
    const text = alarms === 1 ? 'there is an alarm' : `there are ${alarms} alarms`;
    caveats.push({ text, advice: 'Open each alarm below for its cause and resolution.' });
  }
  return caveats;
}

/** @type {(error: ApiError) => Verdict} */
export function judgeFailure({ status, code, leader, message: text }) {
  if (leader) {
    const detail = 'Only the leading coordinator knows the state of the cluster.';
    return { level: 'unknown', title: 'This coordinator is a standby', detail, leader };
  }
  if (status !== 0) {
    const advice = code && `Run \`plimsoll explain ${code}\`. This page keeps trying.`;
    return { level: 'unknown', title: 'The coordinator gives no status', detail: `${code ?? status}: ${text}`, advice };
  }
  return {
    level: 'unknown',
    title: 'The coordinator is unreachable',
    detail: `The state of the cluster is unknown: ${text}. COMMITs do not depend on the coordinator, but failover does.`,
    advice: 'Check the coordinator’s process and the network, or open another coordinator. This page keeps trying.',
  };
}

/** @param {Verdict} verdict */
export function verdictView({ level, title, detail, advice, leader }) {
  const link = leader && html('a', { href: `${location.protocol}//${leader}/` }, `Open the leader at ${leader}`);
  return [
    icon(level),
    html('div', {},
      html('h2', {}, title),
      html('p', {}, ...reported(detail)),
      advice && html('p', {}, html('strong', {}, 'What to do: '), ...message(advice)),
      link && html('p', {}, link)),
  ];
}

/** @param {Status} status */
function failoverMode(status) {
  const { automatic_failover, mode, paused } = status;
  const assured = isProtected(status) && !status.risks.some(({ member }) => member === status.source);
  if (automatic_failover) return assured ? 'Automatic' : 'Not assured';
  if (mode === 'observe') return 'Off';
  return paused ? 'Paused' : 'Manual';
}

/** @param {Status} status */
export function factsView(status) {
  const voters = status.members.filter(({ standing }) => standing === 'counts');
  return [
    ['Source', status.source],
    ['Voters up', voters.length ? `${voters.filter(({ live }) => live).length} of ${voters.length}` : NONE],
    ['Failover', failoverMode(status)],
    ['Epoch', count(status.epoch)],
    ['Commit LSN', count(status.commit_lsn)],
  ].map(([name, value]) => html('div', {}, html('dt', {}, name), html('dd', {}, value)));
}
