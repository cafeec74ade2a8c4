// Switchover, pause and resume, each after a confirmation.

/** @import {ApiError, Candidate, Snapshot, Status} from './api.js' */
/** @import {Child} from './dom.js' */
import { get, post } from './api.js';
import { byId, html, reported, update } from './dom.js';
import { isProtected, merits, veto } from './failover.js';
import { sourceWorks } from './routers.js';

/**
 * `stillHolds`: whether the dialog's text is still true for a later status.
 * @typedef {{title: string, body: Child[], button: string, path: (form: FormData) => string,
 *   stillHolds?: (now: Status) => boolean}} Action
 */

const button = (/** @type {string} */ id) => /** @type {HTMLButtonElement} */ (byId(id));
const dialog = /** @type {HTMLDialogElement} */ (byId('confirm'));
const form = /** @type {HTMLFormElement} */ (byId('confirm-form'));

/** The current state; null while it is unknown. @type {Snapshot | null} */
let current = null;
/** The action in the open dialog, and the source when it was opened. @type {{action: Action, source: string} | null} */
let pending = null;
/** Its request is on the way, and cannot be taken back. */
let isSent = false;

/**
 * The coordinator does not ask a failed source to hand over: it promotes the replica at once.
 * @type {(status: Status) => Child[]}
 */
function switchoverEffect(status) {
  const [source, healthy] = [status.source, sourceWorks(status)];
  const handover = 'becomes read-only, and then a replica. Transactions that are still open there fail, and must be '
    + 'repeated. Writes pause until the new source is ready.';
  if (status.failed_without_loss) {
    return [html('p', {}, `${source} has failed, so the replica is promoted at once. No acknowledged write is lost.`)];
  }
  if (healthy && isProtected(status)) return [html('p', {}, `${source} ${handover}`)];
  const alarm = veto(status);
  return [
    html('p', { class: 'error' },
      html('strong', {}, `The cluster is not ${healthy ? 'protected' : 'healthy'}. `),
      `If ${source} has failed, the replica is promoted at once, without a handover. `,
      `Writes that ${source} acknowledged without the quorum may be missing on the new source.`),
    alarm && html('p', { class: 'error' }, ...reported(`${alarm.code}: ${alarm.text}`)),
    html('p', {}, `If ${source} still works, it ${handover}`),
  ];
}

/** @param {Status} status */
const condition = (status) =>
  [sourceWorks(status), isProtected(status), status.failed_without_loss, veto(status) !== undefined].join();

/** @type {(snapshot: Snapshot) => Action} */
function switchover({ status, candidates }) {
  /** @type {(candidate: Candidate, index: number) => Element} */
  const choice = (candidate, index) => {
    const disabled = candidate.why_not !== null;
    return html('label', {},
      html('input', { type: 'radio', name: 'to', value: candidate.member, required: true, disabled, checked: index === 0 }),
      html('b', {}, candidate.member),
      html('span', { class: 'muted' }, ...reported(merits(candidate))));
  };
  return {
    title: `Switch over from ${status.source}?`,
    body: [...switchoverEffect(status), html('fieldset', {}, html('legend', {}, 'New source'), ...candidates.map(choice))],
    button: 'Switch over',
    path: (data) => `v1/switchover?to=${encodeURIComponent(String(data.get('to')))}`,
    stillHolds: (now) => condition(now) === condition(status),
  };
}

/** @type {(snapshot: Snapshot) => Action} */
function pauseOrResume({ status }) {
  const [verb, effect] = status.paused
    ? ['Resume', 'If the source has failed in the meantime, a replica may be promoted at once.']
    : ['Pause', 'Until you resume, a failed source is not replaced. COMMITs are not affected, and switchover still works.'];
  return {
    title: `${verb} automatic failover?`,
    body: [html('p', {}, effect)],
    button: `${verb} failover`,
    path: () => `v1/${verb.toLowerCase()}`,
  };
}

/** @param {(snapshot: Snapshot) => Action} prepare */
function confirmFirst(prepare) {
  if (!current) return;
  const action = prepare(current);
  pending = { action, source: current.status.source };
  update(byId('confirm-title'), action.title);
  update(byId('confirm-submit'), action.button);
  update(byId('confirm-error'));
  showStep('asking');
  // Emptied first, so that an earlier choice is forgotten.
  update(byId('confirm-body'));
  update(byId('confirm-body'), ...action.body);
  dialog.showModal();
}

/** @param {'asking' | 'checking' | 'sent'} step */
function showStep(step) {
  isSent = step === 'sent';
  button('confirm-submit').disabled = step !== 'asking';
  button('confirm-cancel').disabled = isSent;
  const progress = { asking: '', checking: 'Checking the cluster. Nothing is sent yet.', sent: 'The request is sent, and can no longer be canceled.' };
  update(byId('confirm-progress'), progress[step]);
}

/** @type {(action: Action, source: string, now: Status | null) => string | null} */
function objection(action, source, now) {
  if (!now) return 'the state of the cluster is unknown.';
  if (now.source !== source) return `the source is now ${now.source}.`;
  if (action.stillHolds?.(now) === false) return 'the health or protection of the cluster has changed. Cancel, and review its state.';
  return null;
}

/** @type {(path: string) => Promise<string | null>} what went wrong */
async function send(path) {
  showStep('sent');
  try {
    await post(path);
    return null;
  } catch (caught) {
    const { status, code, message: text } = /** @type {ApiError} */ (caught);
    return status === 0 ? `The outcome is unknown: ${text}. Check the history before you try again.` : `${code}: ${text}`;
  }
}

async function carryOut() {
  const confirmed = pending;
  if (!confirmed) return;
  const path = confirmed.action.path(new FormData(form));
  update(byId('confirm-error'));
  showStep('checking');
  /** The last poll may be seconds old. @type {Status | null} */
  const now = current && (await get('v1/status').catch(() => null));
  // Canceled meanwhile, and perhaps opened again.
  if (!dialog.open || pending !== confirmed) return;
  const why = objection(confirmed.action, confirmed.source, now);
  const error = why === null ? await send(path) : `Nothing was sent: ${why}`;
  showStep('asking');
  if (error === null) dialog.close();
  else update(byId('confirm-error'), ...reported(error));
}

/** @param {() => void} refresh called after each action */
export function setUpActions(refresh) {
  byId('switchover').addEventListener('click', () => confirmFirst(switchover));
  byId('pause').addEventListener('click', () => confirmFirst(pauseOrResume));
  byId('confirm-cancel').addEventListener('click', () => dialog.close());
  dialog.addEventListener('cancel', (event) => isSent && event.preventDefault());
  // A browser closes the dialog at a second Escape all the same.
  dialog.addEventListener('close', () => isSent && dialog.showModal());
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    carryOut().then(refresh);
  });
}

/** @param {Snapshot | null} snapshot */
export function showActions(snapshot) {
  current = snapshot;
  const locked = !snapshot || snapshot.readOnly;
  button('switchover').disabled = locked || snapshot.candidates.every(({ why_not }) => why_not !== null);
  button('pause').disabled = locked;
  byId('read-only').hidden = !snapshot?.readOnly;
  update(byId('pause'), snapshot?.status.paused ? 'Resume failover…' : 'Pause failover…');
}
