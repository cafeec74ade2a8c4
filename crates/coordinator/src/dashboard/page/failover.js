// Who would be promoted, and why.

/** @import {Candidate, Snapshot, Status} from './api.js' */
import { html, note, reported } from './dom.js';
import { duration, plural } from './format.js';

const SOURCE_MAY_COMMIT = 'PLM760';

/**
 * The alarm that says why a failed source is not replaced automatically.
 * @param {Status} status
 */
export const veto = (status) => status.alarms.find(({ code }) => code === SOURCE_MAY_COMMIT);

/** @param {Status} status */
export const isProtected = (status) => status.mode !== 'observe' && status.protection === 'protected' && !veto(status);

/** @param {Candidate} candidate */
export function merits({ why_not, backlog, seconds, doubt, falls, commit_us }) {
  if (why_not !== null) return `Not eligible: ${why_not}`;
  return [
    `${plural(backlog, 'record')} to apply, writable in about ${duration(seconds)}${doubt ? ` (${doubt})` : ''}`,
    falls >= 0.05 && 'failed recently as the source',
    commit_us !== null && `commits in about ${duration(commit_us / 1e6)}`,
  ].filter(Boolean).join('; ');
}

/** @type {(snapshot: Snapshot, best: Candidate | undefined) => string} */
function outcome({ status }, best) {
  if (!best) return 'No replica could be promoted.';
  if (status.failed_without_loss) {
    if (status.automatic_failover) return `${status.source} has failed, and is not replaced yet: see Alarms. No acknowledged write is lost.`;
    return `${status.source} has failed. A switchover would promote ${best.member}, and lose no acknowledged write.`;
  }
  const risk = `A switchover would promote ${best.member}, and could leave acknowledged writes behind.`;
  if (veto(status)) return `No replica is promoted automatically (${SOURCE_MAY_COMMIT}). ${risk}`;
  if (status.automatic_failover && !isProtected(status)) {
    return `Protection is not confirmed. If COMMITs bypass the quorum, no replica is promoted automatically (${SOURCE_MAY_COMMIT}). ${risk}`;
  }
  const gap = status.risks.find(({ member }) => member === status.source);
  if (status.automatic_failover && gap) return `${best.member} is first in line, but is not promoted if ${gap.failure}.`;
  if (status.automatic_failover) return `${best.member} is first in line for automatic promotion.`;
  const why = status.mode === 'observe' ? 'off in observe mode' : status.paused ? 'paused' : 'manual';
  return `Failover is ${why}. ${isProtected(status) ? `A switchover would promote ${best.member}.` : risk}`;
}

/** @param {Snapshot} snapshot */
export function failoverView(snapshot) {
  const { status, candidates, quorum } = snapshot;
  const best = candidates.find(({ why_not }) => why_not === null);
  /** @type {(candidate: Candidate, index: number) => Element} */
  const item = (candidate, index) =>
    html('li', { class: candidate === best ? 'best' : '' },
      html('span', { class: 'rank' }, candidate.why_not === null ? String(index + 1) : '–'),
      html('b', {}, candidate.member),
      html('span', { class: 'muted' }, ...reported(merits(candidate))));
  return [
    html('p', { class: 'outcome' }, outcome(snapshot, best)),
    html('ol', { class: 'ranking' }, ...candidates.map(item)),
    best && note('Ranked by logical slots, preference and time until writable, then recent failures, commit latency and name.'),
    ...status.risks.map(({ failure, reason }) => note(`Writes stop if ${failure}: ${reason}.`)),
    ...status.members.flatMap(({ name, differences }) => differences.map((text) => note(`${name} differs in ${text}.`))),
    ...status.members.map(({ name, pending_restart }) =>
      pending_restart.length > 0 && note(`${name} needs a restart for ${pending_restart.join(', ')}.`)),
    status.rule && note(`Quorum policy: ${status.rule}.`),
    ...(quorum?.warnings ?? []).map((warning) => note(`plimsoll quorum explain warns: ${warning}`)),
  ];
}
