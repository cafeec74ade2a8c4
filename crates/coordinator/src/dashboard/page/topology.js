// The source, and the members that it ships its log to.

/** @import {Member, Seeding, Status} from './api.js' */
import { html, reported, state } from './dom.js';
import { bytes, count, duration } from './format.js';
import { health, knowsLag, roleName } from './members.js';

/** @type {(name: string, seeding: Seeding) => Element} */
function seedingView(name, seeding) {
  const left = seeding.eta_seconds === null ? '' : `, ${duration(seeding.eta_seconds)} left`;
  const from = seeding.from ? ` from ${seeding.from}` : '';
  const amount = `${bytes(seeding.bytes)} of about ${bytes(seeding.bytes_total)}`;
  const tables = `${count(seeding.tables)} of ${count(seeding.tables_total)} tables`;
  return html('div', { class: 'seeding' },
    html('progress', { max: Math.max(seeding.bytes_total, 1), value: seeding.bytes, 'aria-label': `Seeding of ${name}` }),
    `${seeding.phase}${from}: ${amount}, ${tables}${left}`,
    seeding.error && html('p', { class: 'error' }, ...reported(`${seeding.error.code}: ${seeding.error.text}`)));
}

/** @param {Member} member */
function address({ server, postgres, listen }) {
  if (postgres) return `${postgres.host}:${postgres.port}/${postgres.database}`;
  return server ? `${server.host}:${server.port}` : listen;
}

/** @type {(member: Member, status: Status, stale: boolean) => Element} */
function card(member, status, stale) {
  const { name, seeding } = member;
  const isSource = name === status.source;
  return html('div', { class: isSource ? 'node source' : 'node' },
    html('div', {}, html('b', {}, name), html('span', { class: 'tag' }, isSource ? 'source' : roleName(member))),
    html('span', { class: 'mono muted' }, address(member)),
    state(...health(member, stale)),
    !stale && status.waiting_for.includes(name) && html('span', { class: 'error' }, 'The cluster waits for it'),
    seeding && seedingView(name, seeding));
}

/** @type {(status: Status, stale: boolean) => Element} */
export function topologyView(status, stale) {
  const source = status.members.find(({ name }) => name === status.source);
  /** @param {Member} member */
  const branch = (member) => {
    const up = !stale && member.live && source?.live === true;
    const label = up && knowsLag(member) && !member.seeding ? `lag ${duration(member.lag_seconds)}` : '';
    return html('li', { class: up ? 'up' : 'down' }, html('span', { class: 'link' }, label), card(member, status, stale));
  };
  const others = status.members.filter((member) => member !== source);
  return html('div', { class: 'tree' },
    source && card(source, status, stale),
    others.length > 0 && html('ul', { 'aria-label': `Members that follow ${status.source}` }, ...others.map(branch)));
}
