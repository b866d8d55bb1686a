// The busiest keys and clients.
import { call } from "../api.js";
import { amount, byteRate, bytes, NONE, plural, rate } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { HeatMap } from "../parts/heat-map.js";
import { Card, Choice, chosenOf, Live, Meter, Page, Stat } from "../parts/page.js";
import { Empty, Missing, whenLoaded } from "../parts/states.js";
import { ClientName, KeyRange, table } from "../parts/table.js";

/** @typedef {import("../parts/heat-map.js").Measure} Measure */

/** @type {Measure[]} */
const MEASURES = [
  { name: "operations", title: "Operations", of: (counts) => counts.reads + counts.writes, format: rate },
  { name: "reads", title: "Reads", of: (counts) => counts.reads, format: rate },
  { name: "writes", title: "Writes", of: (counts) => counts.writes, format: rate },
  { name: "bytes", title: "Bytes", of: (counts) => counts.bytes, format: byteRate },
  { name: "scanned", title: "Scanned", of: (counts) => counts.scanned, format: rate },
  { name: "events", title: "Events", of: (counts) => counts.events, format: rate },
];
const SPANS = [{ name: "minutes", title: "15 minutes" }, { name: "hours", title: "6 hours" }];
const KEY_GROUPS = [{ name: "keys", title: "Keys" }, { name: "prefixes", title: "Prefixes" }];
const CLIENT_GROUPS = [{ name: "clients", title: "Clients" }, { name: "connections", title: "Connections" }];

/**
 * @template T
 * @param {string} title @param {Row<T>[]} all @param {Measure} measure @param {(item: T) => unknown} name
 */
function ranking(title, all, measure, name) {
  const rows = all.filter((row) => measure.of(row) > 0).sort((a, b) => measure.of(b) - measure.of(a));
  if (rows.length === 0) return html`<${Empty} icon="traffic" title="No matching traffic in the last few seconds" />`;
  const most = Math.max(...rows.map(measure.of));
  /** @param {string} heading @param {keyof Counts} field @param {(value: number) => string} format */
  const column = (heading, field, format) => ({
    title: heading,
    kind: /** @type {const} */ ("number"),
    cell: (/** @type {Counts} */ row) => (row[field] > 0 ? format(row[field]) : html`<span class="muted">${NONE}</span>`),
  });
  return table(title, rows, [
    { title, kind: "wide", cell: (row) => name(row.item) },
    { title: measure.title, kind: "bar", cell: (row) => html`<${Meter} share=${measure.of(row) / most} />` },
    column("Reads/s", "reads", amount),
    column("Writes/s", "writes", amount),
    column("Bytes/s", "bytes", bytes),
    column("Scanned/s", "scanned", amount),
    column("Events/s", "events", amount),
  ], 8);
}

/** @param {{watchers: LaggingWatcher[]}} props */
const Lagging = ({ watchers }) => html`
  <${Card} title="Slow watchers">
    ${watchers.length === 0
      ? html`<${Empty} icon="check" title="No watchers are lagging" />`
      : table("Slow watchers", watchers, [
          { title: "Keys", kind: "wide", cell: ({ keys }) => html`<${KeyRange} range=${keys} />` },
          { title: "Client", kind: "wide", cell: ({ client }) => html`<${ClientName} client=${client} />` },
          { title: "Behind by", kind: "number", cell: ({ revisions }) => plural(revisions, "revision") },
        ], 8)}
  <//>`;

/** @param {{query: import("../route.js").Query}} props */
export function TrafficView({ query }) {
  const [measure, span] = [chosenOf(MEASURES, query.by), chosenOf(SPANS, query.span).name];
  const [keys, clients] = [chosenOf(KEY_GROUPS, query.keys).name, chosenOf(CLIENT_GROUPS, query.clients).name];
  const load = useLoad((signal) => call("traffic", {}, signal), [], 2000);
  const heat = useLoad((signal) => call("heat", { span }, signal), [span], 5000);
  const tools = html`<${Choice} field="by" label="Measure" chosen=${measure.name} choices=${MEASURES} /><${Live} loads=${[load, heat]} />`;
  /** @param {Traffic} traffic */
  const show = (traffic) => {
    const { total, error, is_sampled } = traffic;
    const foot = [
      "Averages over the last 10 to 15 seconds.",
      is_sampled ? "They are estimated from a sample of requests." : "",
      error > 0 ? `A row may be undercounted by up to ${amount(error)} operations per second.` : "",
    ].join(" ");
    return html`
      <${Missing} missing=${traffic.missing} />
      <div class="stats">
        <${Stat} label="Reads" value=${rate(total.reads)} />
        <${Stat} label="Writes" value=${rate(total.writes)} />
        <${Stat} label="Bytes" value=${byteRate(total.bytes)} />
        <${Stat} label="Keys scanned" value=${rate(total.scanned)} />
        <${Stat} label="Watch events" value=${rate(total.events)} />
      </div>
      <${Card} title="${measure.title} by prefix" tools=${html`<${Choice} field="span" label="Time" chosen=${span} choices=${SPANS} />`}>
        ${whenLoaded(heat, (data) => html`<${HeatMap} heat=${data} measure=${measure} />`)}
      <//>
      <${Card} title="Top keys" foot=${foot} tools=${html`<${Choice} field="keys" label="Rows" chosen=${keys} choices=${KEY_GROUPS} />`}>
        ${keys === "keys"
          ? ranking("Key or range", traffic.keys, measure, (range) => html`<${KeyRange} range=${range} />`)
          : ranking("Prefix", traffic.prefixes, measure, (prefix) => html`<${KeyRange} range="${prefix}*" />`)}
      <//>
      <${Card} title="Top clients" tools=${html`<${Choice} field="clients" label="Rows" chosen=${clients} choices=${CLIENT_GROUPS} />`}>
        ${ranking("Client", clients === "clients" ? traffic.clients : traffic.connections, measure, (client) => html`<${ClientName} client=${client} />`)}
      <//>
      <${Lagging} watchers=${traffic.lagging_watchers} />`;
  };
  return html`<${Page} title="Traffic" about="The busiest keys and clients" tools=${tools}>${whenLoaded(load, show)}<//>`;
}
