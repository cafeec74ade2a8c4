// Numbers and times as text.

export const NONE = '–';

/** @param {number | null | undefined} value */
export const count = (value) => (value == null ? NONE : Math.round(value).toLocaleString('en-US'));

/** @type {(value: number, noun: string) => string} */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`;

/** @param {number} value */
export const rounded = (value) => (value >= 100 ? count(value) : String(Number(value.toPrecision(2))));

/** @param {number | null | undefined} seconds */
export function duration(seconds) {
  if (seconds == null) return NONE;
  if (seconds < 1) return `${rounded(seconds * 1000)} ms`;
  if (seconds < 120) return `${rounded(seconds)} s`;
  if (seconds < 7200) return `${count(seconds / 60)} min`;
  return `${rounded(seconds / 3600)} h`;
}

/** @param {number} value */
export function bytes(value) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const step = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${rounded(value / 1024 ** step)} ${units[step]}`;
}

/**
 * In the browser's time zone, as `2026-11-21 14:00:00`.
 * @param {string | number} time
 */
export const localTime = (time) => new Date(time).toLocaleString('sv-SE');
