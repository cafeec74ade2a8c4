// Line charts of the last five minutes. A second without a value is a gap, not a zero.

/** @import {Sample} from './api.js' */
import { html, svg } from './dom.js';
import { NONE, duration, rounded } from './format.js';

const SPAN_SECONDS = 300;
const MIN_SPAN_SECONDS = 60;
const SIZE = 100;

/** @typedef {{value: (sample: Sample) => number | null, format: (value: number) => string, unit: string}} Series */

/** @type {Series} */
export const RATE = { value: (sample) => sample.commits_per_second, format: rounded, unit: 'transactions per second' };
/** @type {Series} */
export const LATENCY = { value: (sample) => sample.latency_seconds, format: duration, unit: 'mean wait for the quorum' };

/**
 * A round number for the top of the axis.
 * @param {number} peak
 */
function ceiling(peak) {
  if (peak <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(peak));
  return power * ([1, 2, 3, 4, 6, 8].find((step) => step * power >= peak) ?? 10);
}

/** @type {(samples: Sample[], series: Series) => Element[]} */
export function chartView(samples, { value, format, unit }) {
  const peak = Math.max(0, ...samples.map((sample) => value(sample) ?? 0));
  const top = ceiling(peak);
  const oldest = Math.ceil((samples[0]?.age_seconds ?? 0) / 60) * 60;
  const span = Math.min(Math.max(oldest, MIN_SPAN_SECONDS), SPAN_SECONDS);
  /** @param {Sample} sample */
  const x = (sample) => (SIZE * Math.max(0, 1 - sample.age_seconds / span)).toFixed(2);

  /** Stretches without a gap. @type {[x: string, y: string][][]} */
  const runs = [[]];
  for (const sample of samples) {
    const y = value(sample);
    if (y === null) runs.push([]);
    else runs[runs.length - 1].push([x(sample), (SIZE * (1 - y / top)).toFixed(2)]);
  }
  const drawn = runs.filter((run) => run.length > 0);
  const line = drawn.map((run) => `M${run.join('L')}h0`).join('');
  const area = drawn.map((run) => `M${run[0][0]},${SIZE}L${run.join('L')}V${SIZE}Z`).join('');
  const changes = samples.filter((sample, index) => index > 0 && sample.source !== samples[index - 1].source);

  const newest = samples.length ? value(samples[samples.length - 1]) : null;
  const label = `${unit} in the last ${span / 60} min; peak ${format(peak)}`;
  const ticks = peak > 0 ? [format(top), format(top / 2), '0'] : ['', '', '0'];
  return [
    html('p', { class: 'reading' },
      html('b', {}, newest === null ? NONE : format(newest)),
      html('span', { class: 'muted' }, unit),
      changes.length > 0 && html('span', { class: 'legend muted' }, 'new source')),
    html('div', { class: 'chart' },
      html('div', { class: 'y-axis', 'aria-hidden': 'true' }, ...ticks.map((tick) => html('span', {}, tick))),
      svg('svg', { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
        svg('path', { class: 'grid', d: `M0,0H${SIZE}M0,${SIZE / 2}H${SIZE}M0,${SIZE}H${SIZE}` }),
        svg('path', { class: 'area', d: area }),
        svg('path', { class: 'line', d: line }),
        svg('path', { class: 'change', d: changes.map((sample) => `M${x(sample)},0V${SIZE}`).join('') })),
      html('div', { class: 'x-axis', 'aria-hidden': 'true' },
        html('span', {}, `${span / 60} min ago`),
        html('span', {}, 'now'))),
  ];
}
