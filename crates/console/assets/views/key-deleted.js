// Keys that are deleted, and whose versions are not compacted yet.
import { call } from "../api.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Empty, whenLoaded } from "../parts/states.js";
import { hrefWith } from "../route.js";
import { useState } from "../vendor/hooks.js";
import { DENIED } from "./key-tree.js";

/** @param {{prefix: string, chosen: string}} props */
export function DeletedKeys({ prefix, chosen }) {
  const [from, setFrom] = useState("");
  const load = useLoad((signal) => call("deleted", { prefix, from }, signal), [from]);
  return whenLoaded(load, ({ keys, next }) => html`
    <div class="found fills">
      ${keys.map(({ name, revision }) => html`
        <a class="entry" href=${hrefWith({ key: name, revision: "", upto: "" })} aria-current=${name === chosen ? "true" : undefined}>
          <span class="key">${name}</span><span class="count" title="Revision of the deletion">${revision}</span>
        </a>`)}
      ${keys.length === 0 && html`<${Empty} icon="keys" title="No deleted keys">Compaction removes deleted keys permanently.<//>`}
    </div>
    ${(from || next) && html`
      <footer>
        <button type="button" disabled=${!from} onClick=${() => setFrom("")}>First</button>
        <button type="button" disabled=${!next} onClick=${() => setFrom(next ?? "")}>Next</button>
      </footer>`}`, DENIED);
}
