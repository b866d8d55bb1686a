// The slowest calls, and where their time went.
import { call } from "../api.js";
import { bytes, clock, latency, percent, plural } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Badge, Card, Choice, chosenOf, Live, Page, Swatch } from "../parts/page.js";
import { Empty, Missing, whenLoaded } from "../parts/states.js";
import { ClientName, KeyRange, table } from "../parts/table.js";

/** @type {{name: Stage, title: string, about: string}[]} */
const STAGES = [
  { name: "admission", title: "Admission", about: "Checking and queuing a write" },
  { name: "log_sync", title: "WAL fsync", about: "Waiting for this member's disk" },
  { name: "quorum", title: "Quorum", about: "Replicating to a quorum" },
  { name: "apply", title: "Apply", about: "Applying this and earlier entries" },
  { name: "read_index", title: "Read index", about: "Confirming a read with the leader" },
  { name: "read", title: "Read", about: "Reading the store" },
  { name: "send", title: "Send", about: "Sending the response" },
];
const ORDERS = [{ name: "slowest", title: "Slowest" }, { name: "newest", title: "Newest" }];

/** @param {number} us */
const took = (us) => latency(us / 1e6);

/** @param {SlowCall[]} calls */
const partsOf = (calls) =>
  STAGES.map((stage, at) => ({ ...stage, color: `series-${at}`, us: calls.reduce((sum, slow) => sum + slow.stages_us[stage.name], 0) }));

/** @param {{calls: SlowCall[], fullUs: number}} props */
function Stack({ calls, fullUs }) {
  const parts = partsOf(calls).filter(({ us }) => us > 0);
  const label = parts.map(({ title, us }) => `${title} ${took(us)}`).join(", ");
  return html`
    <span class="stack" role="img" aria-label=${label} title=${label}>
      ${parts.map(({ color, us }) => html`<i style=${{ width: `${(100 * us) / fullUs}%`, background: `var(--${color})` }} />`)}
    </span>`;
}

/** @param {{calls: SlowCall[]}} props */
function Stages({ calls }) {
  const parts = partsOf(calls);
  const allUs = Math.max(1, parts.reduce((sum, { us }) => sum + us, 0));
  return html`
    <${Card} title="Where the time went">
      <div class="stages">
        <${Stack} calls=${calls} fullUs=${allUs} />
        <ul>
          ${parts.map(({ title, about, color, us }) => html`
            <li><${Swatch} color=${color}>${title}<b>${percent(us / allUs)}</b><//><p class="muted">${about}</p></li>`)}
        </ul>
      </div>
    <//>`;
}

/** @param {SlowCall[]} calls */
function callTable(calls) {
  const fullUs = Math.max(...calls.map((slow) => slow.took_us));
  /** @param {SlowCall} slow */
  const what = ({ method, keys, client, result }) => html`
    <div class="clip"><b>${method}</b> <${KeyRange} range=${keys} /></div>
    <div class="clip second">${result !== "ok" && html`<${Badge} tone="bad">${result}<//> `}<${ClientName} client=${client} /></div>`;
  /** @param {SlowCall} slow */
  const stages = (slow) => {
    const [longest] = partsOf([slow]).sort((a, b) => b.us - a.us);
    return html`
      <div class="long"><${Stack} calls=${[slow]} fullUs=${fullUs} /></div>
      ${longest && longest.us > 0 && html`<div class="second">${longest.title} ${took(longest.us)}</div>`}`;
  };
  return table("Slow requests", calls, [
    { title: "Ended", cell: (slow) => clock(slow.unix_ms) },
    { title: "Request", kind: "wide", cell: what },
    { title: "Member", cell: ({ member }) => html`<span class="clip short" title=${member}>${member}</span>` },
    { title: "Response", kind: "number", cell: (slow) => bytes(slow.response_bytes) },
    { title: "Took", kind: "number", cell: (slow) => html`<b>${took(slow.took_us)}</b>` },
    { title: "Stages", cell: stages },
  ], 25);
}

/** @param {{query: import("../route.js").Query}} props */
export function SlowView({ query }) {
  const load = useLoad((signal) => call("slow", {}, signal), [], 5000);
  const order = chosenOf(ORDERS, query.order).name;
  /** @param {SlowCall[]} calls */
  const list = (calls) => html`
    <${Stages} calls=${calls} />
    <${Card} title="The slowest ${plural(calls.length, "request")}" tools=${html`<${Choice} field="order" label="Order" chosen=${order} choices=${ORDERS} />`}
      foot="Each member keeps its ten slowest requests for each 30-second period.">
      ${callTable(order === "newest" ? [...calls].sort((a, b) => b.unix_ms - a.unix_ms) : calls)}
    <//>`;
  const none = html`<div class="card"><${Empty} icon="check" title="No slow requests">No request took 10 ms or more in the last 15 minutes.<//></div>`;
  return html`
    <${Page} title="Slow requests" about="Requests that took 10 ms or more in the last 15 minutes" tools=${html`<${Live} loads=${[load]} />`}>
      ${whenLoaded(load, ({ calls, missing }) => html`<${Missing} missing=${missing} />${calls.length > 0 ? list(calls) : none}`)}
    <//>`;
}
