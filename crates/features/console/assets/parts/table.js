// Tables, and the cells that several of them have.
import { count } from "../format.js";
import { html } from "../html.js";
import { href, keyHref } from "../route.js";
import { useState } from "../vendor/hooks.js";

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => unknown} cell
 * @property {"number" | "wide" | "bar"} [kind] A wide column takes the room that is left, and is clipped.
 * @property {(row: T) => number} [order] Lets the user sort by it, the largest first.
 */

/**
 * @template T
 * @param {{label: string, rows: T[], columns: Column<T>[], step: number}} props
 */
function Table({ label, rows, columns, step }) {
  const [sortedBy, sortBy] = useState("");
  const [limit, setLimit] = useState(step);
  const order = columns.find(({ title }) => title === sortedBy)?.order;
  const sorted = order ? [...rows].sort((a, b) => order(b) - order(a)) : rows;
  return html`
    <div class="scrolls">
      <table aria-label=${label}>
        <thead><tr>
          ${columns.map(({ title, kind, order }) => html`
            <th scope="col" class=${kind} aria-sort=${title === sortedBy ? "descending" : undefined}>
              ${order ? html`<button type="button" onClick=${() => sortBy(title === sortedBy ? "" : title)}>${title}</button>` : title}
            </th>`)}
        </tr></thead>
        <tbody>
          ${sorted.slice(0, limit).map((row) => html`<tr>${columns.map(({ cell, kind }) => html`<td class=${kind}>${cell(row)}</td>`)}</tr>`)}
        </tbody>
      </table>
    </div>
    ${rows.length > limit && html`
      <button type="button" class="more" onClick=${() => setLimit(limit + 2 * step)}>Show more (${count(rows.length - limit)} left)</button>`}`;
}

/**
 * Returns a table that shows `step` rows at first.
 * @template T
 * @param {string} label @param {T[]} rows @param {Column<T>[]} columns @param {number} [step]
 */
export const table = (label, rows, columns, step = 50) => html`<${Table} label=${label} rows=${rows} columns=${columns} step=${step} />`;

/** Shows `KEY`, `PREFIX*` or `FROM .. TO`. The first two are links, unless they are cut. @param {{range: string}} props */
export function KeyRange({ range }) {
  if (range === "" || / \.\.( |$)|…/.test(range)) return html`<span class="key" title=${range}>${range}</span>`;
  const link = range.endsWith("*") ? href("keys", { prefix: range.slice(0, -1) }) : keyHref(range);
  return html`<a class="key" title=${range} href=${link}>${range}</a>`;
}

/** @param {{client: Client}} props */
export function ClientName({ client: { user, address, library } }) {
  const [first, ...others] = [user, address, library].filter(Boolean);
  return html`<span title=${[first, ...others].join("\n")}>${first} <span class="muted">${others.join(" · ")}</span></span>`;
}
