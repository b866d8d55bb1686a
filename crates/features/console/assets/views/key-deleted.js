// Keys that are deleted, and whose versions are not compacted yet.
import { call } from "../api.js";
import { count, moment, plural } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Empty, whenLoaded } from "../parts/states.js";
import { UndoCommand } from "../parts/verdict.js";
import { hrefWith } from "../route.js";
import { useState } from "../vendor/hooks.js";
import { marked } from "./key-search.js";
import { DENIED } from "./key-tree.js";

/** @typedef {import("../parts/verdict.js").Destination} Destination */

/** @param {string} key */
const hrefOf = (key) => hrefWith({ key, revision: "", upto: "" });

/** @param {{prefix: string, text: string, chosen: string}} props */
export function DeletedKeys({ prefix, text, chosen }) {
  const [from, setFrom] = useState("");
  const load = useLoad((signal) => call("deleted", { prefix, text, from }, signal), [from]);
  return whenLoaded(load, ({ keys, next }) => html`
    <div class="found fills">
      ${keys.map(({ name, revision, unix_ms }) => html`
        <a class="entry" href=${hrefOf(name)} aria-current=${name === chosen ? "true" : undefined}>
          <span class="key">${text ? marked(name, text) : name}</span>
          <span class="count" title="Deleted in revision ${revision}">${unix_ms ? moment(unix_ms) : `rev. ${revision}`}</span>
        </a>`)}
      ${keys.length === 0 && html`<${Empty} icon="keys" title=${text ? "No matching keys" : "No deleted keys"}>Compaction removes deleted keys from this list.<//>`}
    </div>
    ${(from || next) && html`
      <footer>
        <button type="button" disabled=${!from} onClick=${() => setFrom("")}>First</button>
        <button type="button" disabled=${!next} onClick=${() => setFrom(next ?? "")}>Next</button>
      </footer>`}`, DENIED);
}

/** @param {{deletion: PreviewedDeletion, destination: Destination}} props */
const Deletion = ({ deletion: { keys, first_keys, revisions, unix_ms, command }, destination }) => html`
  <article class="deletion">
    <h3>${plural(keys, "key")} in ${revisions}${unix_ms && `, about ${moment(unix_ms)}`}</h3>
    <ul>
      ${first_keys.map((key) => html`<li><a class="key" href=${hrefOf(key)}>${key}</a></li>`)}
      ${keys > first_keys.length && html`<li class="muted">and ${count(keys - first_keys.length)} more</li>`}
    </ul>
    ${command
      ? html`<${UndoCommand} command=${command} destination=${destination} />`
      : html`<p class="second">No command is offered, because the keys had leases or their history is compacted.</p>`}
  </article>`;

/** Shows the last deletions below a prefix, and how to undo them. @param {{prefix: string, destination: Destination}} props */
export function LastDeletions({ prefix, destination }) {
  const load = useLoad((signal) => call("undo", { prefix }, signal), []);
  const advice = html`<code>quoratectl history --prefix</code> finds all deletions, also in the continuous backup.`;
  return html`
    <section class="card pane" aria-label="Last deletions">
      <header><h2>Last deletions</h2></header>
      ${whenLoaded(load, ({ deletions, is_complete }) => html`
        <div class="fills">
          ${deletions.map((deletion) => html`<${Deletion} deletion=${deletion} destination=${destination} />`)}
          ${deletions.length === 0 && html`<${Empty} icon="keys" title=${is_complete ? "Nothing to undo here" : "Too many deleted keys for a preview"} />`}
        </div>
        <footer><span>${advice}</span></footer>`, DENIED)}
    </section>`;
}
