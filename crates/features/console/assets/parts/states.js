// What a view shows while it has nothing else: waiting, emptiness, failure.
import { html } from "../html.js";
import { href } from "../route.js";
import { Icon } from "./icon.js";

/** @param {{icon?: string, title: string, children?: unknown}} props */
export const Empty = ({ icon = "info", title, children }) => html`
  <div class="empty"><${Icon} name=${icon} /><h3>${title}</h3>${children && html`<p>${children}</p>`}</div>`;

/** @param {{tone?: string, children: unknown}} props */
export const Notice = ({ tone = "warn", children }) => html`
  <div class="notice ${tone}" role=${tone === "bad" ? "alert" : "status"}>
    <${Icon} name=${tone === "plain" ? "info" : "warning"} /><div>${children}</div>
  </div>`;

export const Waiting = () => html`<div class="empty waiting" role="status">Loading…</div>`;

/** @param {{error: import("../api.js").CallError, retry: () => void, denied?: unknown}} props */
export function Failure({ error, retry, denied }) {
  if (error.status === 403) {
    const advice = html`This page requires the <code>root</code> role. You can still <a href=${href("keys")}>browse the keys</a> you have access to.`;
    return html`<${Empty} icon="lock" title="Permission denied">${denied ?? advice}<//>`;
  }
  if (error.status === 501) {
    return html`<${Empty} title="Requires Quorate">This member runs etcd or an older Quorate release, which does not collect this data.<//>`;
  }
  return html`
    <div class="empty failure" role="alert">
      <${Icon} name="warning" /><h3>Failed to load</h3><p>${error.message}</p>
      <button type="button" onClick=${retry}>Try again</button>
    </div>`;
}

/**
 * Shows data once it is there. Old data stays after a failure, and is marked.
 * @template T
 * @param {import("../load.js").Loaded<T>} load
 * @param {(data: T) => unknown} show
 * @param {unknown} [denied] Advice for a user without the permission.
 */
export function whenLoaded({ data, error, reload }, show, denied) {
  if (data === undefined) return error ? html`<${Failure} error=${error} retry=${reload} denied=${denied} />` : html`<${Waiting} />`;
  // The shell says it for all views if the server is unreachable.
  return html`${error && error.status !== 0 && html`<${Notice} tone="bad"><b>This data is out of date.</b> ${error.message}<//>`}${show(data)}`;
}

/** Names the members that a result lacks. @param {{missing: string[]}} props */
export const Missing = ({ missing }) =>
  missing.length > 0 && html`<${Notice}><b>Data from some members is missing.</b> ${missing.join("; ")}<//>`;
