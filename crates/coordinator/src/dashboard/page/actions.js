// Switchover, pause and resume, each after a confirmation.

/** @import {ApiError, Candidate, Snapshot} from './api.js' */
/** @import {Child} from './dom.js' */
import { post } from './api.js';
import { byId, html, message, update } from './dom.js';
import { merits } from './failover.js';

/** @typedef {{title: string, body: Child[], button: string, path: (form: FormData) => string}} Action */

const button = (/** @type {string} */ id) => /** @type {HTMLButtonElement} */ (byId(id));
const dialog = /** @type {HTMLDialogElement} */ (byId('confirm'));
const form = /** @type {HTMLFormElement} */ (byId('confirm-form'));

/** The current state; null while it is unknown. @type {Snapshot | null} */
let current = null;
/** The action in the dialog, and the source when it was opened. @type {{action: Action, source: string} | null} */
let pending = null;

/** @type {(snapshot: Snapshot) => Action} */
function switchover({ status, candidates }) {
  /** @type {(candidate: Candidate, index: number) => Element} */
  const choice = (candidate, index) => {
    const disabled = candidate.why_not !== null;
    return html('label', {},
      html('input', { type: 'radio', name: 'to', value: candidate.member, required: true, disabled, checked: index === 0 }),
      html('b', {}, candidate.member),
      html('span', { class: 'muted' }, merits(candidate)));
  };
  const effect = `${status.source} becomes read-only, finishes its transactions and becomes a replica. ` +
    'Writes pause until the new source is ready.';
  return {
    title: `Switch over from ${status.source}?`,
    body: [html('p', {}, effect), html('fieldset', {}, html('legend', {}, 'New source'), ...candidates.map(choice))],
    button: 'Switch over',
    path: (data) => `v1/switchover?to=${encodeURIComponent(String(data.get('to')))}`,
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
  // Emptied first, so that an earlier choice is forgotten.
  update(byId('confirm-body'));
  update(byId('confirm-body'), ...action.body);
  dialog.showModal();
}

/** @returns {Promise<string | null>} what went wrong */
async function carryOut() {
  if (!current || !pending) return 'Nothing was sent: the state of the cluster is unknown.';
  if (current.status.source !== pending.source) return `Nothing was sent: the source is now ${current.status.source}.`;
  try {
    await post(pending.action.path(new FormData(form)));
    return null;
  } catch (caught) {
    const { status, code, message: text } = /** @type {ApiError} */ (caught);
    return status === 0 ? `The outcome is unknown: ${text}. Check the history before you try again.` : `${code}: ${text}`;
  }
}

/** @param {() => void} refresh called after each action */
export function setUpActions(refresh) {
  byId('switchover').addEventListener('click', () => confirmFirst(switchover));
  byId('pause').addEventListener('click', () => confirmFirst(pauseOrResume));
  byId('confirm-cancel').addEventListener('click', () => dialog.close());
  form.addEventListener('submit', async (event) => {
    event.preventDefault();
    button('confirm-submit').disabled = true;
    const error = await carryOut();
    button('confirm-submit').disabled = false;
    if (error === null) {
      dialog.close();
    } else {
      update(byId('confirm-error'), ...message(error));
      // Also if the user has closed it while waiting.
      if (!dialog.open) dialog.showModal();
    }
    refresh();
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
