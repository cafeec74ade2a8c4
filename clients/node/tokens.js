// The newest token of each cluster. schemas/token.md has the formats, and the rule for combining lists.
'use strict';

/** Stands for a malformed or missing token. It sorts last, and a read with it is a strong one. */
const UNKNOWN = `a${'_'.repeat(27)}`;
const CLUSTERS_MAX = 8;
const TOKEN = /^a[A-Za-z0-9_-]{27}$/;
const LIST = new RegExp(`^[bc](\\.a[A-Za-z0-9_-]{27}){0,${CLUSTERS_MAX}}$`);

/** @type {(token: string) => bigint} */
const order = (token) => (token ? Buffer.from(token.slice(1), 'base64url').readBigUInt64BE(8) : -1n);
/** @type {(token: string) => number} */
const cluster = (token) => Buffer.from(token.slice(1), 'base64url').readUInt32BE(0);
/** @type {(one: string, other: string) => number} */
const byAge = (one, other) => Number(order(one) - order(other)) || (one < other ? -1 : 1);

class Tokens {
  /**
   * Older tokens stay, because the newest may turn out to be forged.
   * @type {string[]}
   */
  #all = [];
  /** A cluster that is not listed may have writes, so an older token must not fill its place. */
  #isPartial = false;
  #hasUnknown = false;

  toString() {
    const newest = this.#newest();
    if (this.#hasUnknown || (this.#isPartial && !newest.length)) return UNKNOWN;
    return (this.#isPartial || newest.length > 1 ? [this.#isPartial ? 'c' : 'b', ...newest] : newest).join('.');
  }

  /**
   * The newest token of the cluster that `like` is from. The placeholder if only others have one.
   * @param {string} like
   */
  entry(like) {
    const text = this.toString();
    if (!like || !text || text === UNKNOWN) return text.includes('.') ? UNKNOWN : text;
    return this.#newest().find((one) => cluster(one) === cluster(like)) ?? UNKNOWN;
  }

  /**
   * Takes untrusted tokens and lists, separated by commas.
   * @param {string} header
   */
  add(header) {
    const received = new Tokens();
    for (const text of header.split(',').map((one) => one.trim())) {
      if (!text) continue;
      const entries = LIST.test(text) ? text.split('.').slice(1) : [TOKEN.test(text) ? text : UNKNOWN];
      if (entries.includes(UNKNOWN)) this.#hasUnknown = true;
      else received.#merge(entries, text[0] === 'c');
      received.#all = received.#newest();
    }
    this.#merge(received.#all, received.#isPartial);
  }

  /**
   * @param {string} unusable
   * @param {string} fresh It covers all that `unusable` could stand for in its cluster.
   */
  replace(unusable, fresh) {
    if (fresh === UNKNOWN || !TOKEN.test(fresh)) {
      this.#all = this.#all.filter((one) => one !== unusable);
      return this.add(fresh);
    }
    const isOwn = (/** @type {string} */ one) => cluster(one) === cluster(fresh);
    if (unusable === UNKNOWN && this.#hasUnknown) {
      // The placeholder may have stood for a write in any cluster.
      [this.#all, this.#isPartial, this.#hasUnknown] = [this.#all.filter(isOwn), true, false];
    }
    const replaced = unusable.split('.');
    this.#keep([...this.#all.filter((one) => !isOwn(one) || !replaced.includes(one)), fresh]);
  }

  /** @type {(entries: string[], isPartial: boolean) => void} */
  #merge(entries, isPartial) {
    const [ours, theirs] = [this.#all, entries].map((all) => new Set(all.map(cluster)));
    const stays = (/** @type {number} */ id) => (!this.#isPartial || ours.has(id)) && (!isPartial || theirs.has(id));
    const all = [...this.#all, ...entries].filter((one) => stays(cluster(one)));
    this.#isPartial ||= isPartial;
    this.#keep(all);
  }

  /** @param {string[]} all */
  #keep(all) {
    this.#all = [...new Set(all)];
    const dropped = this.#newest().slice(0, -CLUSTERS_MAX).map(cluster);
    this.#all = this.#all.filter((one) => !dropped.includes(cluster(one)));
    this.#isPartial ||= dropped.length > 0;
  }

  /** One for each cluster, the oldest first. */
  #newest() {
    return [...new Map([...this.#all].sort(byAge).map((one) => [cluster(one), one])).values()].sort(byAge);
  }
}

module.exports = { UNKNOWN, Tokens, order };
