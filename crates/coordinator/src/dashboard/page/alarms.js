// Alarms, each with the page that `plimsoll explain` prints for its code.

/** @import {Coded, Status} from './api.js' */
/** @import {Verdict} from './verdict.js' */
import { get } from './api.js';
import { byId, hint, html, icon, message, reported, update } from './dom.js';

/** The Markdown of each code's page; null while it is being fetched. @type {Map<string, string | null>} */
const pages = new Map();
/** The codes whose explanation the user has opened or closed. @type {Map<string, boolean>} */
const toggled = new Map();

/** @param {string} code */
function pageOf(code) {
  if (!pages.has(code)) {
    pages.set(code, null);
    get(`v1/explain/${encodeURIComponent(code)}`).then(
      ({ page }) => pages.set(code, page),
      // A newer agent can raise a code that this coordinator does not know.
      (error) => (error.status === 404 ? pages.set(code, '') : pages.delete(code)),
    );
  }
  return pages.get(code);
}

/**
 * A paragraph or list of a page.
 * @param {string} text
 */
function block(text) {
  const items = text.split(/^(?:\d+\.|-) /m).slice(1);
  if (items.length === 0) return html('p', {}, ...message(text));
  return html(/^\d/.test(text) ? 'ol' : 'ul', {}, ...items.map((item) => html('li', {}, ...message(item))));
}

/** @param {string} code */
function explanation(code) {
  const sections = (pageOf(code) ?? '').split('\n## ').slice(1, 4).map((section) => {
    const [title, ...blocks] = section.trim().split('\n\n');
    return html('div', {}, html('h3', {}, title), ...blocks.map(block));
  });
  if (sections.length === 0) return hint(`Run \`plimsoll explain ${code}\` for the cause and the resolution.`);
  return html('div', { class: 'explanation' }, ...sections);
}

/** @type {(status: Status, verdict: Verdict) => void} */
export function showAlarms(status, { level, problem }) {
  const alarms = [...status.alarms];
  alarms.push(...status.reasons.filter((reason) => !alarms.some(({ code }) => code === reason.code)));
  /** @param {Coded} alarm */
  const view = ({ code, text }) => {
    const urgent = level === 'bad' && code === problem?.code;
    const first = alarms.find((alarm) => alarm.code === code)?.text === text;
    const key = first ? code : `${code} ${text}`;
    return html('details', { open: toggled.get(key) ?? (urgent && first), 'data-key': key },
      html('summary', {}, icon(urgent ? 'bad' : 'warn'), html('b', {}, code), html('span', {}, ...reported(text))),
      explanation(code));
  };
  byId('alarms-panel').hidden = alarms.length === 0;
  if (alarms.length === 0) toggled.clear();
  update(byId('alarms'), ...alarms.map(view));
}

// The keyboard also causes a click.
byId('alarms').addEventListener('click', ({ target }) => {
  const details = target instanceof Element && target.closest('summary')?.closest('details');
  if (details) toggled.set(details.dataset.key ?? '', !details.open);
});
