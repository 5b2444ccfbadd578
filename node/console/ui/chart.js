// Charts of time series, which start with the node's history and grow while the page is open.

import { get } from "./api.js";
import { clock, compact, rate } from "./format.js";
import { html, uPlot, useLayoutEffect, useRef } from "./libraries.js";

const SAMPLES_MAX = 2000;
const KEPT_MS = 3_600_000;
/** A longer gap is filled from the node's history. */
const GAP_MS = 20_000;
const HISTORIES_MAX = 50;
/** A chart covers at least this time, so that it fills from the right instead of rescaling. */
const WINDOW_S = 60;
const HEIGHT = 150;

const histories = new Map();

/** Adds a sample, which has the time `ms`, to the history of this name, and returns that. `series` names the node's history, if it has one. */
export async function record(name, sample, series) {
  const known = histories.get(name) ?? [];
  const lastMs = known.at(-1)?.ms ?? 0;
  const stored = series && sample.ms - lastMs > GAP_MS ? await get("history", series).then(({ samples }) => samples, () => []) : [];
  const earlier = [...known, ...stored.filter(({ ms }) => ms > lastMs)].filter(({ ms }) => ms < sample.ms && ms > sample.ms - KEPT_MS);
  const samples = [...earlier, sample].slice(-SAMPLES_MAX);
  histories.delete(name);
  histories.set(name, samples);
  if (histories.size > HISTORIES_MAX) histories.delete(histories.keys().next().value);
  return samples;
}

export const forgetHistories = () => histories.clear();

/** The growth of `counter(sample)` per second at each sample; null where it is unknown or the counter fell. */
export const rates = (samples, counter) =>
  samples.map((sample, at) => {
    const perSecond = at === 0 ? NaN : (1000 * (counter(sample) - counter(samples[at - 1]))) / (sample.ms - samples[at - 1].ms);
    return perSecond >= 0 ? perSecond : null;
  });

/** @returns {[number, number]} */
function timeRange(times) {
  const last = times.at(-1) ?? Date.now() / 1000;
  return [Math.min(times[0] ?? last, last - WINDOW_S), last];
}

/** @returns {uPlot.Options} */
function options(labels, width) {
  const color = (name) => () => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);
  const axis = { stroke: color("muted"), grid: { stroke: color("line"), width: 1 }, ticks: { show: false }, font: "11px system-ui" };
  return {
    width,
    height: HEIGHT,
    padding: [10, 24, 0, 0],
    cursor: { y: false, drag: { x: false } },
    legend: { show: false },
    scales: {
      x: { range: ({ data: [times] }) => timeRange(times) },
      y: { range: (_, min, max) => [0, Math.max(4, max * 1.15)] },
    },
    axes: [
      { ...axis, size: 26, space: 90, values: (_, ticks) => ticks.map((seconds) => clock(1000 * seconds)) },
      { ...axis, size: 46, values: (_, ticks) => ticks.map(compact) },
    ],
    series: [{}, ...labels.map((label, at) => ({ label, stroke: color(`series-${at}`), width: 2, points: { show: false } }))],
  };
}

/** `series` maps each label to one value per sample. The legend shows the values under the cursor, or the latest. */
export function Chart({ title, samples, series }) {
  const [element, plot, legend] = /** @type {[Ref<HTMLElement>, Ref<uPlot>, Ref<HTMLElement>]} */ ([useRef(), useRef(), useRef()]);
  const labels = Object.keys(series);
  function showValues({ data, cursor }) {
    legend.current?.querySelectorAll("b").forEach((value, at) => (value.textContent = rate(data[at + 1]?.at(cursor.idx ?? -1))));
  }
  useLayoutEffect(() => {
    const hooks = { setCursor: [showValues], setData: [showValues] };
    const chart = new uPlot({ ...options(labels, element.current.clientWidth), hooks }, [[], ...labels.map(() => [])], element.current);
    const resizing = new ResizeObserver(([{ contentRect }]) => chart.setSize({ width: contentRect.width, height: HEIGHT }));
    resizing.observe(element.current);
    plot.current = chart;
    return () => {
      resizing.disconnect();
      chart.destroy();
    };
  }, [labels.join()]);
  useLayoutEffect(() => plot.current.setData([samples.map(({ ms }) => ms / 1000), ...Object.values(series)]), [samples, labels.join()]);
  return html`
    <figure class="card chart">
      <figcaption>
        <h2>${title}</h2>
        <span ref=${legend} class="legend">${labels.map((label, at) => html`<span class="series-${at}">${label} <b /></span>`)}</span>
      </figcaption>
      <div ref=${element} role="img" aria-label=${samples.length > 0 ? `${title} since ${clock(samples[0].ms)}` : title} />
    </figure>`;
}
