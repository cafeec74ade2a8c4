// Failovers and operator actions: all of them, newest first, and the recent ones that belong on the first screen.

/** @import {HistoryEvent} from './api.js' */
import { html, note, reported } from './dom.js';
import { localTime } from './format.js';

const SERIOUS = ['failover', 'forced'];
/** Long enough for the next shift to see it. */
const RECENT_MS = 24 * 3600 * 1000;

/**
 * The last failover and forced promotion, and the last switchover unless a failover has followed it.
 * @type {(events: HistoryEvent[] | null, now: number) => Element[]}
 */
export function recentView(events, now) {
  const recent = (events ?? []).filter(({ time }) => now - Date.parse(time) < RECENT_MS);
  const last = (/** @type {string[]} */ kinds) => recent.filter(({ kind }) => kinds.includes(kind)).at(-1);
  const shown = [...SERIOUS.map((kind) => last([kind])), last([...SERIOUS, 'switchover'])];
  return recent.filter((event) => shown.includes(event)).reverse().map(({ time, kind, text }) =>
    html('li', {},
      html('time', { class: 'muted', datetime: time, title: time }, localTime(time)),
      html('span', { class: SERIOUS.includes(kind) ? 'error' : '' }, ...reported(text[0].toUpperCase() + text.slice(1)))));
}

/** @param {HistoryEvent[] | null} events */
export function historyView(events) {
  if (events === null) return note('The coordinator has not read its history yet.');
  /** @param {HistoryEvent} event */
  const item = ({ time, kind, text }) =>
    html('li', {},
      html('time', { class: 'muted', datetime: time, title: time }, localTime(time)),
      html('span', { class: SERIOUS.includes(kind) ? 'tag serious' : 'tag' }, kind),
      html('span', {}, ...reported(text)));
  return html('ol', {}, ...events.map(item).reverse());
}
