// What fills the database.
import { call } from "../api.js";
import { bytes, count, duration, growth, NONE, percent } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Badge, Card, Crumbs, Page, Refresh, Stat, Swatch } from "../parts/page.js";
import { Empty, Notice, whenLoaded } from "../parts/states.js";
import { table } from "../parts/table.js";
import { nodeHref, sizeOf, Treemap } from "../parts/treemap.js";
import { href } from "../route.js";

/** @param {Space} space */
function rowTable({ root, rows, has_history }) {
  const largest = Math.max(1, ...rows.map(sizeOf));
  /** @param {number} size @param {string} color */
  const part = (size, color) => html`<i style=${{ width: `${(100 * size) / largest}%`, background: `var(--${color})` }} />`;
  /** @param {SpaceNode} row */
  const name = (row) => html`
    ${row.kind === "rest" && html`<span class="muted">others in </span>`}
    <a class="key" title=${row.name} href=${nodeHref(row)}>${row.name || "all keys"}</a>`;
  /** @type {import("../parts/table.js").Column<SpaceNode>[]} */
  const columns = [
    { title: "Prefix or key", kind: "wide", cell: name },
    { title: "Size", kind: "bar", cell: (row) => html`<span class="stack">${part(row.live_bytes, "live")}${part(row.history_bytes, "history")}</span>` },
    { title: "Share", kind: "number", cell: (row) => percent(sizeOf(row) / sizeOf(root)), order: sizeOf },
    { title: "Keys", kind: "number", cell: (row) => count(row.keys), order: (row) => row.keys },
    { title: "Live", kind: "number", cell: (row) => bytes(row.live_bytes), order: (row) => row.live_bytes },
    { title: "History", kind: "number", cell: (row) => (row.history_bytes ? bytes(row.history_bytes) : NONE), order: (row) => row.history_bytes },
    { title: "Growth", kind: "number", cell: (row) => growth(row.growth_bytes), order: (row) => row.growth_bytes },
    { title: "Written", kind: "number", cell: (row) => (row.written_bytes ? bytes(row.written_bytes) : NONE), order: (row) => row.written_bytes },
  ];
  return table("Largest prefixes", rows, has_history ? columns : columns.slice(0, -3), 15);
}

/** @param {Limited[]} rows */
function limitTable(rows) {
  /** @param {string} title @param {keyof Amounts} resource @param {(amount: number) => string} show */
  const usage = (title, resource, show) => /** @type {import("../parts/table.js").Column<Limited>} */ ({
    title,
    kind: "number",
    cell: ({ used, limits }) => html`${show(used[resource])}${limits[resource] > 0 && html`<span class="muted"> of ${show(limits[resource])}</span>`}`,
    order: ({ used, limits }) => used[resource] / (limits[resource] || Infinity),
  });
  /** @param {Limited} row */
  const state = ({ reached, is_enforced }) =>
    reached ? html`<${Badge} tone=${is_enforced ? "bad" : "warn"}>${is_enforced ? "At its limit" : "Warning"}<//>` : "Within its limits";
  /** @type {import("../parts/table.js").Column<Limited>[]} */
  const columns = [
    { title: "Prefix", kind: "wide", cell: ({ prefix }) => html`<a class="key" title=${prefix} href=${href("space", { prefix })}>${prefix || "all keys"}</a>` },
    { title: "State", cell: state },
    { title: "Rule", cell: (row) => row.rule },
    usage("Keys", "keys", count),
    usage("Live", "live_bytes", bytes),
    usage("History", "history_bytes", bytes),
  ];
  return table("Limits", rows, columns, 10);
}

/** @param {{space: Space, prefix: string}} props */
function Report({ space, prefix }) {
  const { root, has_history } = space;
  const limits = space.limits.filter((row) => row.reached || Object.values(row.limits).some((limit) => limit > 0));
  const window = `last ${duration(space.window_ms / 1000)}`;
  const tools = html`
    <${Swatch} color="live">Live<//>${has_history && html`<${Swatch} color="history">History<//>`}
    <a class="button" href=${href("keys", { prefix })}>Browse keys</a>`;
  return html`
    ${!has_history && html`<${Notice} tone="plain">These figures come from a key scan and exclude history and growth.<//>`}
    <div class="stats">
      <${Stat} label="Keys" value=${count(root.keys)} note="At revision ${space.revision}" />
      <${Stat} label="Live" value=${bytes(root.live_bytes)} note="Current versions" />
      ${has_history && html`
        <${Stat} label="History" value=${bytes(root.history_bytes)} note="A compaction frees it" />
        <${Stat} label="Growth" value=${root.growth_bytes ? growth(root.growth_bytes) : "None"} note="In the ${window}" />`}
      ${space.file_bytes > 0 && html`<${Stat} label="Database file" value=${bytes(space.file_bytes)} tone=${space.is_full ? "bad" : ""}
        note="${bytes(space.free_bytes)} of it free${space.quota_bytes > 0 ? `; the quota is ${bytes(space.quota_bytes)}` : ""}" />`}
    </div>
    ${limits.length > 0 && html`<${Card} title="Limits">${limitTable(limits)}<//>`}
    <${Card} title=${html`<${Crumbs} prefix=${prefix} link=${(/** @type {string} */ above) => href("space", { prefix: above })} />`} tools=${tools}>
      ${sizeOf(root) > 0
        ? html`<${Treemap} key=${prefix} root=${root} hasHistory=${has_history} />`
        : html`<${Empty} icon="space" title="Nothing is stored here">There are no keys${prefix && " with this prefix"}.<//>`}
    <//>
    ${sizeOf(root) > 0 && html`
      <${Card} title="Largest prefixes" foot=${has_history && `Live data growth and bytes written cover the ${window}.`}>
        ${rowTable(space)}
      <//>`}`;
}

/** @param {{query: import("../route.js").Query}} props */
export function SpaceView({ query: { prefix = "" } }) {
  const load = useLoad((signal) => call("space", { prefix }, signal), [prefix]);
  return html`
    <${Page} title="Space" about="Database usage by prefix" tools=${html`<${Refresh} load=${load} />`}>
      ${whenLoaded(load, (space) => html`<${Report} space=${space} prefix=${prefix} />`)}
    <//>`;
}
