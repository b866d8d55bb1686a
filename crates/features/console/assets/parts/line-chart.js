// A chart of values over time. Its legend has the newest values, or those under the pointer.
import { clock, NONE } from "../format.js";
import { html } from "../html.js";
import { useState } from "../vendor/hooks.js";
import { Swatch } from "./page.js";
import { useWidth } from "./width.js";

/** @typedef {{name: string, values: (number | null)[]}} Series */

const [HEIGHT, LEFT, TOP, BOTTOM] = [132, 62, 8, 20];
const COLORS = 7;

/** Returns a round number that is at least `value`, and whose half is round too. @param {number} value */
function ceiling(value) {
  const decade = 10 ** Math.floor(Math.log10(value));
  return ([1, 2, 3, 4, 6, 8].find((step) => step * decade >= value) ?? 10) * decade;
}

/** Splits points at the gaps. @param {(number[] | null)[]} points */
function runsOf(points) {
  /** @type {number[][][]} */
  const runs = [[]];
  for (const point of points) point ? runs.at(-1)?.push(point) : runs.push([]);
  return runs.filter((run) => run.length > 0);
}

const TICKS_MS = [1 / 3, 1, 2, 5, 15, 30, 60, 120, 240].map((minutes) => Math.round(minutes * 60_000));

/**
 * @param {object} props
 * @param {string} props.title
 * @param {number[]} props.times
 * @param {number} props.spanMs
 * @param {Series[]} props.series
 * @param {(value: number) => string} props.format
 * @param {number} props.least Smallest end of the scale.
 */
export function LineChart({ title, times, spanMs, series, format, least }) {
  const { ref, width } = useWidth();
  const [pointerX, setPointerX] = useState(/** @type {number | null} */ (null));
  const known = series.flatMap(({ values }) => values.filter((value) => value !== null));
  const [top, end, floor] = [ceiling(Math.max(least, ...known)), times.at(-1) ?? 0, HEIGHT - BOTTOM];
  const x = (/** @type {number} */ time) => width - 1 - ((end - time) / spanMs) * (width - 1 - LEFT);
  const y = (/** @type {number} */ value) => floor - (value / top) * (floor - TOP);
  const distances = times.map((time) => Math.abs(x(time) - (pointerX ?? width)));
  const at = distances.indexOf(Math.min(...distances));
  const pointed = pointerX === null ? undefined : times[at];
  const tickMs = TICKS_MS.find((step) => spanMs / step <= Math.max(3, width / 110)) ?? 8 * 3_600_000;
  const ticks = Array.from({ length: 16 }, (_, back) => (Math.floor(end / tickMs) - back) * tickMs);
  const color = (/** @type {number} */ number) => `series-${number % COLORS}`;

  /** @param {Series} line @param {number} number */
  const draw = ({ values }, number) => {
    const runs = runsOf(values.map((value, index) => (value === null ? null : [x(times[index] ?? 0), y(value)])));
    return html`
      <g style=${{ color: `var(--${color(number)})` }}>
        ${series.length <= 2 && html`<path class="area" d=${runs.map((run) => `M${run[0]?.[0]},${floor}L${run.join("L")}V${floor}z`).join("")} />`}
        <path class="line" d=${runs.map((run) => `M${run.join("L")}h0`).join("")} />
      </g>`;
  };
  /** @param {PointerEvent & {currentTarget: Element}} event */
  const point = (event) => setPointerX(event.clientX - event.currentTarget.getBoundingClientRect().left);
  return html`
    <section class="card chart">
      <header><h2>${title}</h2>${pointed && html`<span class="muted">${clock(pointed)}</span>`}</header>
      <div class="plot" ref=${ref} onPointerMove=${point} onPointerLeave=${() => setPointerX(null)}>
        <svg width=${width} height=${HEIGHT} aria-hidden="true">
          ${width > 0 && html`
            ${[0, top / 2, top].map((value) => html`
              <line class="grid" x1=${LEFT} x2=${width} y1=${y(value)} y2=${y(value)} />
              <text x=${LEFT - 8} y=${y(value) + 4} text-anchor="end">${value === 0 ? "0" : format(value)}</text>`)}
            ${ticks.filter((time) => x(time) > LEFT + 10 && x(time) < width - 24).map((time) => html`
              <text x=${x(time)} y=${HEIGHT - 3} text-anchor="middle">${clock(time).slice(0, tickMs < 60_000 ? 8 : 5)}</text>`)}
            ${series.map(draw)}
            ${pointed && html`<line class="cursor" x1=${x(pointed)} x2=${x(pointed)} y1=${TOP} y2=${floor} />`}
            ${known.length === 0 && html`
              <text x=${(LEFT + width) / 2} y=${floor / 2 - 14} text-anchor="middle">${times.length < 2 ? "Collecting…" : "No data"}</text>`}`}
        </svg>
      </div>
      <div class="legend">
        ${series.map(({ name, values }, number) => {
          const value = values[at];
          return html`<${Swatch} color=${color(number)}><span class="clip">${name}</span><b>${value == null ? NONE : format(value)}</b><//>`;
        })}
      </div>
    </section>`;
}
