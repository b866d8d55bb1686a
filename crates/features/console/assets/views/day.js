// What has happened, and the load and the clients of the last day.
import { call } from "../api.js";
import { amount, byteRate, bytes, clock, count, dateTime, latency, percent, rate } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { LineChart } from "../parts/line-chart.js";
import { Badge, Card, Page, Refresh } from "../parts/page.js";
import { Empty, Missing, whenLoaded } from "../parts/states.js";
import { ClientName, table } from "../parts/table.js";
import { UndoCommand } from "../parts/verdict.js";
import { go, href } from "../route.js";

const [MINUTE_MS, PERIOD_MS, DAY_MS] = [60_000, 900_000, 86_400_000];
/** @type {Record<string, string | undefined>} */
const TONES = { alarm: "bad", deletion: "bad", change: "warn", repair: "warn", restore: "warn", election: "accent" };
const SUMS = /** @type {const} */ (["reads", "writes", "bytes", "scanned", "events"]);

/** @type {{title: string, of: (sample: Sample) => number, format: (value: number) => string, least: number}[]} */
const CHARTS = [
  { title: "Reads", of: (sample) => sample.reads, format: rate, least: 2 },
  { title: "Writes", of: (sample) => sample.writes, format: rate, least: 2 },
  { title: "Client traffic", of: (sample) => sample.bytes, format: byteRate, least: 2000 },
  { title: "Request latency, 99th percentile", of: (sample) => sample.request_p99, format: latency, least: 0.001 },
  { title: "WAL fsync, 99th percentile", of: (sample) => sample.log_sync_p99, format: latency, least: 0.001 },
  { title: "CPU, share of one core", of: (sample) => sample.cpu, format: percent, least: 0.02 },
  { title: "Memory", of: (sample) => sample.memory_bytes, format: bytes, least: 1e6 },
  { title: "Database in use", of: (sample) => sample.database_bytes, format: bytes, least: 1e6 },
];

/** Lists the keys of a deletion by prefix, with links to them. @param {{deletion: DeletionExtent}} props */
function Prefixes({ deletion: { keys, prefixes } }) {
  const others = prefixes.reduce((left, listed) => left - listed.keys, keys);
  return html`
    <ul class="prefixes" aria-label="Deleted keys by prefix">
      ${prefixes.map(({ prefix, keys }) => html`
        <li><span>${count(keys)}</span><a class="key" href=${href("keys", { list: "deleted", prefix })}>${prefix}*</a></li>`)}
      ${others > 0 && html`<li><span>${count(others)}</span>under other prefixes</li>`}
    </ul>`;
}

/** @param {{events: ClusterEvent[], destination: import("../parts/verdict.js").Destination}} props */
const Events = ({ events, destination }) => html`
  <${Card} title="Events" foot="Newest first. Events persist across restarts; charts and client statistics do not.">
    ${table("Events", [...events].reverse(), [
      { title: "Time", cell: ({ unix_ms }) => dateTime(unix_ms) },
      { title: "Kind", cell: ({ kind }) => html`<${Badge} tone=${TONES[kind]}>${kind}<//>` },
      { title: "Event", kind: "wide", cell: ({ kind, text, deletion, command }) => html`
        <div class="wraps">
          ${text}
          ${kind === "deletion" && deletion && html`<${Prefixes} deletion=${deletion} />`}
          ${command && html`<${UndoCommand} command=${command} destination=${destination} />`}
        </div>` },
    ], 12)}
  <//>`;

/** @param {{members: MemberDay[]}} props */
function Charts({ members }) {
  const byMinute = members.map(({ samples }) => new Map(samples.map((sample) => [Math.round(sample.unix_ms / MINUTE_MS) * MINUTE_MS, sample])));
  const known = byMinute.flatMap((samples) => [...samples.keys()]);
  if (known.length === 0) return html`<div class="card"><${Empty} icon="traffic" title="No samples yet">Each member takes one sample per minute.<//></div>`;
  const end = Math.max(...known);
  const spanMs = Math.min(DAY_MS, Math.max(10 * MINUTE_MS, end - Math.min(...known)));
  const times = Array.from({ length: spanMs / MINUTE_MS + 1 }, (_, at) => end - spanMs + at * MINUTE_MS);
  /** @param {(sample: Sample) => number} of */
  const series = (of) =>
    members.map(({ name }, at) => ({ name, values: times.map((time) => byMinute[at]?.get(time)).map((sample) => (sample ? of(sample) : null)) }));
  return html`<div class="charts">${CHARTS.map(({ of, ...chart }) => html`<${LineChart} ...${chart} series=${series(of)} times=${times} spanMs=${spanMs} />`)}</div>`;
}

/** @param {{members: MemberDay[], chosen: number}} props */
function Clients({ members, chosen }) {
  const periods = members.flatMap((member) => member.periods);
  /** @type {Map<string, Client & Counts>} */
  const sums = new Map();
  for (const load of periods.filter(({ unix_ms }) => !chosen || unix_ms === chosen).flatMap(({ clients }) => clients)) {
    const id = JSON.stringify([load.user, load.address, load.library]);
    const sum = { ...load };
    for (const field of SUMS) sum[field] += sums.get(id)?.[field] ?? 0;
    sums.set(id, sum);
  }
  const starts = [...new Set(periods.map(({ unix_ms }) => unix_ms))].sort((a, b) => b - a);
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const choose = ({ currentTarget }) => go({ period: currentTarget.value });
  const tools = html`
    <select aria-label="Time" value=${chosen ? String(chosen) : ""} onChange=${choose}>
      <option value="">The whole day</option>
      ${starts.map((start) => html`<option value=${String(start)}>${clock(start).slice(0, 5)} to ${clock(start + PERIOD_MS).slice(0, 5)}</option>`)}
    </select>`;
  /** @type {import("../parts/table.js").Column<Client & Counts>[]} */
  const numbers = SUMS.map((field) => ({
    title: field.charAt(0).toUpperCase() + field.slice(1),
    kind: "number",
    cell: (row) => (field === "bytes" ? bytes : amount)(row[field]),
    order: (row) => row[field],
  }));
  const rows = [...sums.values()].sort((a, b) => b.reads + b.writes - a.reads - a.writes);
  return html`
    <${Card} title="Top clients" tools=${tools} foot="Estimates. Each member keeps only its busiest clients for each 15-minute period.">
      ${table("Top clients", rows, [{ title: "Client", kind: "wide", cell: (row) => html`<${ClientName} client=${row} />` }, ...numbers], 10)}
    <//>`;
}

/** @param {{query: import("../route.js").Query, session: Session, verdict?: Verdict | null}} props */
export function DayView({ query, session, verdict }) {
  const load = useLoad((signal) => call("day", {}, signal), [], MINUTE_MS);
  return html`
    <${Page} title="Last day" about="Events, load and clients over the last 24 hours" tools=${html`<${Refresh} load=${load} />`}>
      ${whenLoaded(load, ({ events, members, missing }) => html`
        <${Missing} missing=${missing} /><${Events} events=${events} destination=${{ session, verdict }} /><${Charts} members=${members} />
        <${Clients} members=${members} chosen=${Number(query.period) || 0} />`)}
    <//>`;
}
