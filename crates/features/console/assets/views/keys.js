// Keys: a tree or a search on the left, a key or the live changes on the right.
import { dropDraft, findDraft } from "../draft.js";
import { html } from "../html.js";
import { Icon } from "../parts/icon.js";
import { Choice, Crumbs, chosenOf, Page } from "../parts/page.js";
import { Empty, Notice } from "../parts/states.js";
import { KeyRange } from "../parts/table.js";
import { go, href } from "../route.js";
import { useLayoutEffect, useState } from "../vendor/hooks.js";
import { KeyChanges } from "./key-changes.js";
import { DeletedKeys, LastDeletions } from "./key-deleted.js";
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

const LISTS = [{ name: "live", title: "Live" }, { name: "deleted", title: "Deleted" }];

/** Returns the ranges of a user who may not read all keys. @param {Access | undefined} access */
const ownRanges = (access) => (access && !access.is_root && !access.ranges.includes("*") ? access.ranges : undefined);

/** @param {{ranges: string[]}} props */
const OwnRanges = ({ ranges }) => html`
  <div class="found fills" role="group" aria-label="Your keys">
    ${ranges.map((range) => html`<div class="entry"><${KeyRange} range=${range} /></div>`)}
    ${ranges.length === 0 && html`<${Empty} icon="lock" title="You do not have read access to any keys" />`}
  </div>
  <footer>Keys you have permission to read</footer>`;

/** @param {{query: import("../route.js").Query, session: Session, user: string, access?: Access, verdict?: Verdict | null}} props */
export function KeysView({ query, session, user, access, verdict }) {
  const { key = "", search = "" } = query;
  const own = ownRanges(access);
  const only = own?.length === 1 && own[0]?.endsWith("*") ? own[0].slice(0, -1) : "";
  const prefix = query.prefix || only;
  const [round, setRound] = useState(0);
  const allowsEdits = session.allows_edits && access?.may_write !== false;
  const [edit, setEdit] = useState(() => (allowsEdits ? findDraft(user) : null));
  // Escape closes the editor, and keeps its draft.
  const draft = allowsEdits && !edit && findDraft(user);
  const refresh = () => setRound((last) => last + 1);
  const discard = () => {
    dropDraft();
    refresh();
  };
  /** @param {string} name */
  const edited = (name) => {
    refresh();
    go({ key: name, revision: "", upto: "" });
  };
  const tools = html`
    ${allowsEdits && html`<button type="button" onClick=${() => setEdit({ action: "create", key: prefix, revision: 0, text: "" })}>New key</button>`}
    <${Choice} field="list" label="List" chosen=${chosenOf(LISTS, query.list).name} choices=${LISTS} />
    <button type="button" onClick=${refresh}><${Icon} name="refresh" />Refresh</button>`;
  const crumbs = html`<${Crumbs} prefix=${prefix} link=${(/** @type {string} */ above) => href("keys", { prefix: above, key })} />`;
  const choices = prefix ? undefined : own;
  const list = () => {
    if (choices) return html`<${OwnRanges} ranges=${choices} />`;
    if (query.list === "deleted") return html`<${DeletedKeys} key=${JSON.stringify([prefix, search, round])} prefix=${prefix} text=${search} chosen=${key} />`;
    if (search) return html`<${KeySearch} key=${JSON.stringify([prefix, search, round])} prefix=${prefix} text=${search} chosen=${key} />`;
    return html`<${KeyTree} key=${prefix} prefix=${prefix} chosen=${key} round=${round} />`;
  };
  const destination = { session, verdict };
  const detail = () => {
    if (key) return html`<${KeyDetail} key=${key} name=${key} query=${query} round=${round} destination=${destination} allowsEdits=${allowsEdits} setEdit=${setEdit} />`;
    if (choices) return null;
    if (query.list === "deleted") return html`<${LastDeletions} key=${JSON.stringify([prefix, round])} prefix=${prefix} destination=${destination} />`;
    return html`<${KeyChanges} key=${prefix} prefix=${prefix} round=${round} />`;
  };
  return html`
    <${Page} title="Keys" about=${crumbs} tools=${tools}>
      ${draft && html`
        <${Notice}>
          Your draft of <span class="key whole">${draft.key}</span> is not saved.${" "}
          <button type="button" class="link" onClick=${() => setEdit(draft)}>Continue it</button>${" or "}
          <button type="button" class="link" onClick=${discard}>discard it</button>.
        <//>`}
      <div class="browser">
        <section class="card pane" aria-label="Keys">
          <div class="fields">
            <${Field} id="prefix" label="Prefix" icon="folder" hint="Prefix, such as /registry/" value=${prefix} />
            <${Field} id="search" label="Search" icon="search" hint="Search key names" value=${search} />
          </div>
          ${list()}
        </section>
        ${detail()}
      </div>
      ${edit && html`<${KeyEditor} begun=${edit} user=${user} onDone=${edited} onClose=${() => setEdit(null)} />`}
    <//>`;
}
