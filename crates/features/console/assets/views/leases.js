// Leases, and the keys that end with them.
import { call } from "../api.js";
import { count, duration, plural } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Card, Live, Meter, Page } from "../parts/page.js";
import { Empty, whenLoaded } from "../parts/states.js";
import { table } from "../parts/table.js";
import { href, keyHref } from "../route.js";

/** @param {Lease} lease */
const attached = ({ keys, first_keys }) => html`
  ${keys === 0 && html`<span class="muted">none</span>`}
  ${first_keys.map((key) => html`<div class="clip"><a class="key" title=${key} href=${keyHref(key)}>${key}</a></div>`)}
  ${keys > first_keys.length && html`<div class="second">and ${count(keys - first_keys.length)} more</div>`}`;

/** @param {{query: import("../route.js").Query, verdict?: Verdict | null}} props */
export function LeasesView({ query, verdict }) {
  const offset = Math.max(0, Number.parseInt(query.offset ?? "", 10) || 0);
  const load = useLoad((signal) => call("leases", { offset }, signal), [offset], 5000);
  /** @param {string} text @param {number} to */
  const step = (text, to) => html`<a class="button" href=${href("leases", { offset: to > 0 ? String(to) : "" })}>${text}</a>`;
  /** @param {Responses["leases"]} page */
  const show = ({ count: all, page_size, leases }) => {
    if (all === 0) return html`<div class="card"><${Empty} icon="leases" title="No leases">Clients use leases to let keys expire.<//></div>`;
    const end = Math.min(all, offset + page_size);
    const tools = html`
      ${all > page_size && offset < all && html`<span class="muted">${count(offset + 1)} to ${count(end)}</span>`}
      ${offset > 0 && step("Previous", Math.min(offset, all) - page_size)}${end < all && step("Next", end)}`;
    return html`
      <${Card} title=${plural(all, "lease")} tools=${tools}>
        ${leases.length === 0
          ? html`<${Empty} icon="leases" title="No leases on this page" />`
          : table("Leases", leases, [
              { title: "ID", cell: ({ id }) => html`<span class="key">${id}</span>` },
              { title: "Expires in", kind: "number", cell: (lease) => verdict?.is_of_shadow ? "tracked by the source" : html`
                <span class="metered">${duration(lease.remaining_s)}<${Meter} share=${lease.remaining_s / lease.granted_s} /></span>` },
              { title: "Granted", kind: "number", cell: (lease) => duration(lease.granted_s) },
              { title: "Keys", kind: "number", cell: (lease) => count(lease.keys) },
              { title: "Attached keys", kind: "wide", cell: attached },
            ], page_size)}
      <//>`;
  };
  return html`
    <${Page} title="Leases" about="A key is deleted when its lease expires" tools=${html`<${Live} loads=${[load]} />`}>${whenLoaded(load, show)}<//>`;
}
