// Building blocks of a view.
import { html } from "../html.js";
import { hrefWith, segments } from "../route.js";
import { Icon } from "./icon.js";

/** @typedef {import("../load.js").Loaded<unknown>} Loaded */

/** @param {{title: string, about?: unknown, tools?: unknown, children: unknown}} props */
export const Page = ({ title, about, tools, children }) => html`
  <header class="page-head">
    <div><h1>${title}</h1>${about && html`<p>${about}</p>`}</div>
    <div class="row">${tools}</div>
  </header>
  ${children}`;

/** @param {{title: unknown, tools?: unknown, foot?: unknown, children: unknown}} props */
export const Card = ({ title, tools, foot, children }) => html`
  <section class="card">
    <header><h2>${title}</h2><div class="row">${tools}</div></header>
    ${children}
    ${foot && html`<footer>${foot}</footer>`}
  </section>`;

/** @param {{label: string, value: unknown, note?: unknown, tone?: string}} props */
export const Stat = ({ label, value, note, tone = "" }) => html`
  <div class="stat">
    <div class="label">${label}</div><div class="value ${tone}">${value}</div>${note && html`<div class="note">${note}</div>`}
  </div>`;

/** @param {{tone?: string, children: unknown}} props */
export const Badge = ({ tone = "", children }) => html`<span class="badge ${tone}">${children}</span>`;

/** @param {{share: number, tone?: string}} props */
export const Meter = ({ share, tone = "" }) => html`
  <span class="meter ${tone}" aria-hidden="true"><i style=${{ width: `${100 * Math.min(1, share || 0)}%` }} /></span>`;

/** @param {{color: string, children: unknown}} props */
export const Swatch = ({ color, children }) => html`<span class="swatch"><i style=${{ background: `var(--${color})` }} />${children}</span>`;

/**
 * A choice that is kept in a field of the address.
 * @param {{field: string, label: string, chosen: string, choices: {name: string, title: string}[]}} props
 */
export const Choice = ({ field, label, chosen, choices }) => html`
  <div class="choice" role="group" aria-label=${label}>
    ${choices.map(({ name, title }) => html`
      <a href=${hrefWith({ [field]: name })} aria-current=${name === chosen ? "true" : undefined}>${title}</a>`)}
  </div>`;

/**
 * Returns the choice with a name, or else the first.
 * @template {{name: string}} T
 * @param {T[]} choices @param {string | undefined} name
 */
export const chosenOf = (choices, name) => choices.find((choice) => choice.name === name) ?? /** @type {T} */ (choices[0]);

/** Links to a prefix and those above it. @param {{prefix: string, link: (prefix: string) => string}} props */
export const Crumbs = ({ prefix, link }) => html`
  <span class="crumbs">
    <a href=${link("")}>All keys</a>
    ${segments(prefix).map((segment, at, all) => html`
      <${Icon} name="chevron" /><a class="key" href=${link(all.slice(0, at + 1).join(""))}>${segment}</a>`)}
  </span>`;

/** Tells whether polling works, and pauses it. @param {{loads: Loaded[]}} props */
export function Live({ loads }) {
  const isPaused = loads.some((load) => load.isPaused);
  const hasFailed = loads.some((load) => load.error);
  const toggle = () => {
    for (const load of loads) load.setPaused(!isPaused);
  };
  const [tone, text] = isPaused ? ["", "Paused"] : hasFailed ? ["bad", "Not live"] : ["good", "Live"];
  return html`<span class="dot ${tone}">${text}</span><button type="button" onClick=${toggle}>${isPaused ? "Resume" : "Pause"}</button>`;
}

/** @param {{load: Loaded}} props */
export const Refresh = ({ load }) => html`
  <button type="button" aria-busy=${load.isBusy} onClick=${() => load.isBusy || load.reload()}><${Icon} name="refresh" />Refresh</button>`;
