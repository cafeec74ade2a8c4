// Failovers and operator actions, newest first.

/** @import {HistoryEvent} from './api.js' */
import { html, note } from './dom.js';
import { localTime } from './format.js';

const SERIOUS = ['failover', 'forced'];

/** @param {HistoryEvent[] | null} events */
export function historyView(events) {
  if (events === null) return note('The coordinator has not read its history yet.');
  /** @param {HistoryEvent} event */
  const item = ({ time, kind, text }) =>
    html('li', {},
      html('time', { class: 'muted', datetime: time, title: time }, localTime(time)),
      html('span', { class: SERIOUS.includes(kind) ? 'tag serious' : 'tag' }, kind),
      html('span', {}, text));
  return html('ol', {}, ...events.map(item).reverse());
}
