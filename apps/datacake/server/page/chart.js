// Draws a line chart of the monitor's history.
import { h } from "./dom.js";
import { duration } from "./format.js";

const SIZE = 100; // The plot is a square of this size, which the browser stretches.
const LEAST_SPAN_MS = 60_000;

// Returns the smallest number of the form 1, 2 or 5 times a power of ten that is at least `value`.
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find(factor => factor * power >= value) * power;
}

// A point without a value interrupts the line, so that an outage shows as a gap.
function splitAtGaps(history, name) {
  const runs = [[]];
  for (const point of history) {
    if (Number.isFinite(point[name])) runs.at(-1).push(point);
    else runs.push([]);
  }
  return runs.filter(run => run.length > 0);
}

// `series` is an array of [label, member of a history point]. The axis goes up to a round multiple of `unit`.
export function chart(title, history, series, format, unit = 1) {
  const end = history.at(-1)?.at ?? 0, span = Math.max(LEAST_SPAN_MS, end - (history[0]?.at ?? 0));
  const values = history.flatMap(point => series.map(([, name]) => point[name])).filter(Number.isFinite);
  const top = unit * roundUp(Math.max(unit, ...values) / unit);
  const x = point => (SIZE - SIZE * (end - point.at) / span).toFixed(2);
  const paths = series.flatMap(([, name], i) => splitAtGaps(history, name).flatMap(run => {
    const line = `M${run.map(point => `${x(point)} ${(SIZE - SIZE * point[name] / top).toFixed(2)}`).join("L")}h0`;
    const area = `${line}V${SIZE}H${x(run[0])}z`;
    return [h(`path.area.series-${i}`, { d: area }), h(`path.line.series-${i}`, { d: line })];
  }));
  return h("section.card.chart",
    h("header", h("h2", title), h("div.legend", series.map(([label, name], i) =>
      h(`span.series-${i}`, `${label} `, h("strong", format(history.at(-1)?.[name])))))),
    h("div.plot", { "aria-hidden": "true" },
      h("div.y-axis", h("span", format(top)), h("span", format(top / 2)), h("span", "0")),
      h("svg", { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none" },
        h("path.grid", { d: `M0 0H${SIZE}M0 ${SIZE / 2}H${SIZE}M0 ${SIZE}H${SIZE}` }), paths),
      h("div.x-axis", h("span", `${duration(span)} ago`), h("span", "now"))));
}
