// Changes of the keys with a prefix, as they happen.
import { clock } from "../format.js";
import { html } from "../html.js";
import { useChanges } from "../load.js";
import { Badge, Live } from "../parts/page.js";
import { Empty, whenLoaded } from "../parts/states.js";
import { hrefWith } from "../route.js";
import { useState } from "../vendor/hooks.js";
import { DENIED } from "./key-tree.js";

const ROWS_MAX = 200;

/** @typedef {{id: string, seenMs: number, change?: Change}} Seen Without a change, it stands for those that are left out. */

/** @param {{prefix: string, round: number}} props */
export function KeyChanges({ prefix, round }) {
  const [rows, setRows] = useState(/** @type {Seen[]} */ ([]));
  const load = useChanges(prefix, round, ({ changes, has_gap, revision }) => {
    const seenMs = Date.now();
    const added = changes.map((change) => ({ id: `${change.revision} ${change.key}`, seenMs, change })).reverse();
    setRows((old) => [...added, ...(has_gap ? [{ id: `gap ${revision}`, seenMs }] : []), ...old].slice(0, ROWS_MAX));
  });
  /** @param {Seen} row */
  const line = ({ id, seenMs, change }) =>
    change
      ? html`
        <a key=${id} class="entry" href=${hrefWith({ key: change.key, revision: "", upto: "" })} title=${change.key}>
          <span class="muted">${clock(seenMs)}</span>
          <${Badge} tone=${change.is_deletion ? "bad" : "accent"}>${change.is_deletion ? "delete" : "put"}<//>
          <span class="key clip">${change.key}</span><span class="count">${change.revision}</span>
        </a>`
      : html`<div key=${id} class="gap">Some changes are not shown</div>`;
  const none = html`<${Empty} icon="traffic" title="Waiting for changes">Puts and deletions appear here. Choose a key to see its value and history.<//>`;
  return html`
    <section class="card pane">
      <header><h2>Live changes</h2><div class="row"><${Live} loads=${[load]} /></div></header>
      ${whenLoaded(load, (revision) => html`
        <div class="changes fills">${rows.length > 0 ? rows.map(line) : none}</div>
        <footer>Up to revision ${revision}. Times show when the browser received each change.</footer>`, DENIED)}
    </section>`;
}
