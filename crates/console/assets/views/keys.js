// Keys: a tree or a search on the left, a key or the live changes on the right.
import { html } from "../html.js";
import { Icon } from "../parts/icon.js";
import { Crumbs, Page } from "../parts/page.js";
import { go, href } from "../route.js";
import { useLayoutEffect, useState } from "../vendor/hooks.js";
import { KeyChanges } from "./key-changes.js";
import { KeyDetail } from "./key-detail.js";
import { KeyEditor } from "./key-editor.js";
import { KeySearch } from "./key-search.js";
import { KeyTree } from "./key-tree.js";

/** An input for a field of the address. @param {{id: string, label: string, icon: string, hint: string, value: string}} props */
function Field({ id, label, icon, hint, value }) {
  const [draft, setDraft] = useState(value);
  useLayoutEffect(() => setDraft(value), [value]);
  /** @param {SubmitEvent} event */
  const submit = (event) => {
    event.preventDefault();
    go({ [id]: draft });
  };
  /** @param {InputEvent & {currentTarget: HTMLInputElement}} event */
  const input = ({ currentTarget }) => {
    setDraft(currentTarget.value);
    if (id === "search" && currentTarget.value === "") go({ search: "" });
  };
  return html`
    <form class="field" onSubmit=${submit}>
      <${Icon} name=${icon} />
      <input id=${id} type=${id === "search" ? "search" : "text"} aria-label=${label} placeholder=${hint} value=${draft} onInput=${input}
        autocomplete="off" autocapitalize="off" spellcheck=${false} />
    </form>`;
}

/** @param {{query: import("../route.js").Query, session: Session}} props */
export function KeysView({ query, session }) {
  const { prefix = "", key = "", search = "" } = query;
  const [round, setRound] = useState(0);
  const [isCreating, setCreating] = useState(false);
  const refresh = () => setRound((last) => last + 1);
  /** @param {string} name */
  const created = (name) => {
    refresh();
    go({ key: name, revision: "", upto: "" });
  };
  const tools = html`
    ${session.allows_edits && html`<button type="button" onClick=${() => setCreating(true)}>New key</button>`}
    <button type="button" onClick=${refresh}><${Icon} name="refresh" />Refresh</button>`;
  const crumbs = html`<${Crumbs} prefix=${prefix} link=${(/** @type {string} */ above) => href("keys", { prefix: above, key })} />`;
  return html`
    <${Page} title="Keys" about=${crumbs} tools=${tools}>
      <div class="browser">
        <section class="card pane" aria-label="Keys">
          <div class="fields">
            <${Field} id="prefix" label="Prefix" icon="folder" hint="Prefix, such as /registry/" value=${prefix} />
            <${Field} id="search" label="Search" icon="search" hint="Search the names of these keys" value=${search} />
          </div>
          ${search
            ? html`<${KeySearch} key=${JSON.stringify([prefix, search, round])} prefix=${prefix} text=${search} chosen=${key} />`
            : html`<${KeyTree} key=${prefix} prefix=${prefix} chosen=${key} round=${round} />`}
        </section>
        ${key
          ? html`<${KeyDetail} key=${key} name=${key} query=${query} round=${round} allowsEdits=${session.allows_edits} onEdit=${refresh} />`
          : html`<${KeyChanges} key=${prefix} prefix=${prefix} />`}
      </div>
      ${isCreating && html`<${KeyEditor} edit=${{ action: "create", key: prefix, revision: 0, text: "" }} onDone=${created} onClose=${() => setCreating(false)} />`}
    <//>`;
}
