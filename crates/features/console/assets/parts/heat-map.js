// A heat map of prefixes over time, with a logarithmic scale.
import { clock } from "../format.js";
import { html } from "../html.js";
import { href } from "../route.js";
import { useMemo, useState } from "../vendor/hooks.js";
import { Empty } from "./states.js";

/** @typedef {{name: string, title: string, of: (counts: Counts) => number, format: (value: number) => string}} Measure */

const SHADES = 8;
/** Number of powers of ten that the shades cover at most. */
const DECADES_MAX = 4;

/** Returns the rows that have traffic, with a rate for each column. @param {Heat} heat @param {Measure} measure */
function ratesOf({ unix_ms, column_ms, columns_max, prefixes, columns }, measure) {
  const startMs = (Math.floor(unix_ms / column_ms) - columns_max + 1) * column_ms;
  const rows = prefixes.map((prefix) => ({ prefix, rates: /** @type {number[]} */ (Array(columns_max).fill(0)) }));
  for (const column of columns) {
    const at = Math.round((column.unix_ms - startMs) / column_ms);
    // The newest column is not over yet.
    const seconds = Math.min(column_ms, Math.max(column_ms / 5, unix_ms - column.unix_ms)) / 1000;
    for (const [number, sums] of column.sums.entries()) {
      const row = rows[number];
      if (row && at >= 0 && at < columns_max) row.rates[at] = measure.of(sums) / seconds;
    }
  }
  const used = rows.flatMap(({ rates }) => rates.filter((rate) => rate > 0));
  const high = Math.max(...used);
  const low = Math.min(high / 10, Math.max(Math.min(...used), high / 10 ** DECADES_MAX));
  return { startMs, low, high, rows: rows.filter(({ rates }) => rates.some((rate) => rate > 0)) };
}

/** Returns the name of a row. One that does not end with a separator may be the beginning of longer keys. @param {string | null} prefix */
function nameOf(prefix) {
  if (!prefix) return prefix === null ? "other prefixes" : "all keys";
  return /[/:]$/.test(prefix) ? prefix : `${prefix}…`;
}

/** @param {{heat: Heat, measure: Measure}} props */
export function HeatMap({ heat, measure }) {
  const { startMs, low, high, rows } = useMemo(() => ratesOf(heat, measure), [heat, measure]);
  const [pointed, setPointed] = useState(/** @type {{row: number, column: number} | null} */ (null));
  const cells = useMemo(() => {
    /** @param {number} rate */
    const shade = (rate) => (rate > 0 ? Math.max(1, Math.ceil((SHADES * Math.log(rate / low)) / Math.log(high / low))) : 0);
    return rows.map(({ rates }) => rates.map((rate) => html`<i class="shade-${Math.min(SHADES, shade(rate))}" />`));
  }, [rows]);
  if (rows.length === 0) return html`<${Empty} icon="traffic" title="No matching traffic">Counters reset when a member restarts.<//>`;

  const timeOf = (/** @type {number} */ column) => clock(startMs + column * heat.column_ms);
  /** @param {number} row @returns {(event: PointerEvent & {currentTarget: Element}) => void} */
  const point = (row) => (event) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    setPointed({ row, column: Math.floor(((event.clientX - left) / width) * heat.columns_max) });
  };
  const told = pointed && rows[pointed.row];
  return html`
    <div class="heat" onPointerLeave=${() => setPointed(null)}>
      ${rows.map(({ prefix, rates }, row) => html`
        ${prefix === null
          ? html`<span class="name muted">${nameOf(prefix)}</span>`
          : html`<a class="name key clip" title=${prefix} href=${href("keys", { prefix })}>${nameOf(prefix)}</a>`}
        <div class="cells" aria-hidden="true" onPointerMove=${point(row)}>${cells[row]}</div>
        <span class="peak">${measure.format(Math.max(...rates))}</span>`)}
      <span />
      <div class="times">${[0, 1, 2, 3, 4].map((fifth) => html`<span>${timeOf((fifth * heat.columns_max) / 5).slice(0, 5)}</span>`)}</div>
      <span class="peak">peak</span>
    </div>
    <div class="readout">
      <span class="clip">
        ${told && html`<span class="key">${nameOf(told.prefix)}</span> at ${timeOf(pointed.column)}: <b>${measure.format(told.rates[pointed.column] ?? 0)}</b>`}
      </span>
      <span class="scale muted">
        ${measure.format(low)}<span>${Array.from({ length: SHADES }, (_, at) => html`<i class="shade-${at + 1}" />`)}</span>${measure.format(high)}
      </span>
    </div>`;
}
