// One key: its versions, their values and their differences.
import { call } from "../api.js";
import { bytes, count, moment } from "../format.js";
import { html } from "../html.js";
import { useChanges, useLoad } from "../load.js";
import { Icon } from "../parts/icon.js";
import { Badge, Choice, chosenOf, Live } from "../parts/page.js";
import { Empty, Notice, whenLoaded } from "../parts/states.js";
import { UndoCommand } from "../parts/verdict.js";
import { go, hrefWith } from "../route.js";
import { isYaml } from "../syntax.js";
import { useEffect, useRef, useState } from "../vendor/hooks.js";
import { Comparison, Difference, TakeValue, ValueText } from "./key-value.js";

/** @typedef {import("../parts/verdict.js").Destination} Destination */

const TABS = [{ name: "value", title: "Value" }, { name: "difference", title: "Difference" }];
const FORMATS = { kubernetes: "Kubernetes", json: "JSON", text: "Text", binary: "Binary" };

/**
 * Loads a page of versions, from the revision `upTo` down or the newest ones. It follows the key while `follows` is true.
 * @param {string} key @param {number} upTo @param {boolean} showsSecrets @param {number} round @param {boolean} follows
 */
function useVersions(key, upTo, showsSecrets, round, follows) {
  const fields = { key, before: upTo && upTo + 1, shows_secrets: showsSecrets };
  const load = useLoad((signal) => call("history", fields, signal), [fields]);
  const [changed, setChanged] = useState(0);
  const changes = useChanges(key, round, ({ changes: all, has_gap }, isFirst) => {
    if (isFirst || has_gap || all.some((change) => change.key === key)) setChanged((last) => last + 1);
  });
  // A reload waits for the one before it, so a key that changes all the time still gets shown.
  const seen = useRef(changed + round);
  useEffect(() => {
    if (load.isBusy || !follows || seen.current === changed + round) return;
    seen.current = changed + round;
    load.reload();
  }, [changed, round, load.isBusy, follows]);
  return { load, changes };
}

/** @param {Author} author */
const authorText = ({ user, address }) => (address ? `${user || "a client"} at ${address}` : "the server");

/** @param {{history: KeyHistory, shown: Version | undefined, upTo: number}} props */
function Versions({ history: { versions, has_more, has_deletions, compact_revision }, shown, upTo }) {
  const oldest = versions.at(-1);
  const end = !has_deletions
    ? "etcd does not report versions from before a deletion or compaction."
    : compact_revision > 0 && `History before revision ${compact_revision} is compacted.`;
  return html`
    <nav class="versions" aria-label="Versions">
      ${upTo > 0 && html`<a class="step" href=${hrefWith({ upto: "", revision: "" })}>Newest versions</a>`}
      ${versions.map((version, at) => html`
        <a key=${version.revision} href=${hrefWith({ revision: at === 0 && !upTo ? "" : String(version.revision) })}
          aria-current=${version === shown ? "true" : undefined}>
          <b>${version.revision}</b><span class="change ${version.change}">${version.change}</span>
          <span class="second">${version.unix_ms ? `about ${moment(version.unix_ms)}` : "time unknown"}</span>
          ${version.author && html`<span class="second wraps">${authorText(version.author)}</span>`}
        </a>`)}
      ${has_more && oldest
        ? html`<a class="step" href=${hrefWith({ upto: String(oldest.revision - 1), revision: "" })}>Older versions</a>`
        : end && html`<p class="second">${end}</p>`}
    </nav>`;
}

/**
 * @typedef {object} Showing
 * @property {string} name
 * @property {Version} version
 * @property {Version[]} others The versions that it can be compared with.
 * @property {number} base Revision of the one that it is compared with; 0 for the one before it.
 * @property {string} tab
 * @property {boolean} showsSecrets
 * @property {() => void} reveal
 */

/** @param {Showing} props */
function BaseChoice({ version, others, base }) {
  const puts = others.filter(({ change }) => change !== "deleted").map(({ revision }) => revision);
  const revisions = [...new Set([...puts, base])].filter((revision) => revision > 0 && (revision !== version.revision || revision === base));
  /** @param {{currentTarget: HTMLSelectElement}} event */
  const choose = ({ currentTarget }) => go({ base: currentTarget.value });
  return html`
    <select aria-label="Compare with" value=${base ? String(base) : ""} onChange=${choose}>
      <option value="">from the previous version</option>
      ${revisions.map((revision) => html`<option value=${String(revision)}>from revision ${revision}</option>`)}
    </select>`;
}

/** @param {Showing} props */
function Contents(props) {
  const { name, version, base, tab, showsSecrets, reveal } = props;
  const { value, lease, author, revision } = version;
  const by = author && `by ${authorText(author)}, with ${author.method}`;
  if (!value) return html`<${Empty} icon="close" title="Deleted">The key was deleted at revision ${revision}${by && ` ${by}`}.<//>`;
  const facts = [`Version ${count(version.version)}`, bytes(value.bytes), by, value.manager && `last managed by ${value.manager}`];
  const difference = base
    ? html`<${Comparison} fields=${{ key: name, before: base, version: revision, shows_secrets: showsSecrets }} />`
    : html`<${Difference} version=${version} />`;
  return html`
    <div class="facts">
      <${Choice} field="tab" label="Show" chosen=${tab} choices=${TABS} />
      ${tab !== "value" && html`<${BaseChoice} ...${props} />`}
      <span class="muted">${facts.filter(Boolean).join(" · ")}${lease && html` · lease <span class="key">${lease}</span>`}</span>
      <${Badge}>${FORMATS[value.format]}<//>
      ${!value.has_hidden_data && html`<${TakeValue} key=${revision} name=${name} revision=${revision} value=${value} />`}
    </div>
    ${value.has_hidden_data && html`
      <${Notice} tone="plain">This Secret's data is hidden. <button type="button" class="link" onClick=${reveal}>Show it</button><//>`}
    ${(tab === "value" ? value.is_cut : !base && version.is_diff_cut) && html`
      <${Notice} tone="plain">This value is too long for the console, so only the beginning is ${tab === "value" ? "shown" : "compared"}.
        ${" "}<code>quoratectl history</code> shows the full value.<//>`}
    ${tab === "value" ? html`<${ValueText} value=${value} />` : difference}`;
}

/** Loads a version that its page only lists. @param {Showing} props */
function OmittedContents(props) {
  const { revision } = props.version;
  const fields = { key: props.name, before: revision + 1, count: 1, shows_secrets: props.showsSecrets };
  const load = useLoad((signal) => call("history", fields, signal), [fields]);
  return whenLoaded(load, ({ versions: [version] }) =>
    version?.revision === revision ? html`<${Contents} ...${props} version=${version} />` : html`<${NotStored} />`);
}

/** @param {{deletion: Version, command: string | null, destination: Destination}} props */
const DeletedNotice = ({ deletion: { revision, unix_ms, author }, command, destination }) => html`
  <${Notice}>
    <b>Deleted</b> in revision ${revision}${unix_ms && `, about ${moment(unix_ms)}`}${author && `, by ${authorText(author)}`}. This is its last value.
    ${command && html`<${UndoCommand} command=${command} destination=${destination} />`}
  <//>`;

const NotStored = () => html`<${Empty} title="This version is not stored">It was compacted, or the key did not change at that revision.<//>`;

/** @param {{name: string, query: import("../route.js").Query, round: number, destination: Destination, allowsEdits: boolean, setEdit: (edit: import("../draft.js").Edit) => void}} props */
export function KeyDetail({ name, query, round, destination, allowsEdits, setEdit }) {
  const [showsSecrets, setShowsSecrets] = useState(false);
  const [upTo = 0, revision = 0, base = 0] = [query.upto, query.revision, query.base].map((text) => Math.max(0, Number.parseInt(text ?? "", 10) || 0));
  // An address with a revision leads to that version, even if it is not on the first page.
  const [start, setStart] = useState(0);
  const top = upTo || (revision ? start : 0);
  const { load, changes } = useVersions(name, top, showsSecrets, round, !revision && !top);
  const versions = load.data?.versions ?? [];
  // A deleted key opens on its last value.
  const deletion = !revision && !top && versions[0]?.change === "deleted" && versions[1] ? versions[0] : undefined;
  const shown = revision ? versions.find((version) => version.revision === revision) : versions[deletion ? 1 : 0];
  useEffect(() => {
    if (!revision) setStart(0);
    else if (load.data && !shown) setStart(revision);
  }, [revision, load.data]);

  const isCurrent = !top && shown?.value && shown === versions[0];
  const text = load.data?.editable_text;
  // A text area would turn a carriage return into a line feed.
  const isEditable = typeof text === "string" && !text.includes("\r");
  /** @param {"change" | "delete"} action */
  const begin = (action) => {
    const old = action === "change" ? (text ?? "") : "";
    const wasJson = action === "change" && shown?.value?.format === "json";
    if (shown) setEdit({ action, key: name, revision: shown.revision, text: old, wasJson, wasYaml: isYaml(old) });
  };
  const isOld = shown && shown.change !== "deleted" && (top > 0 || shown !== versions[0]);
  const restore = async () => {
    const newest = await call("history", { key: name, count: 1 }).then((found) => found.versions[0], () => versions[0]);
    const live = newest?.change === "deleted" ? undefined : newest;
    setEdit({ action: "restore", key: name, revision: live?.revision ?? 0, text: "", version: shown?.revision, losesLease: Boolean(shown?.lease) && !live?.lease });
  };
  /** @param {KeyHistory} history */
  const show = (history) => {
    if (history.versions.length === 0 && !top) {
      return html`<${Empty} icon="keys" title="Key not found">It never existed, or its history is no longer available.<//>`;
    }
    return html`
      <div class="detail fills">
        <div class="contents">
          ${!shown && html`<${NotStored} />`}
          ${deletion && html`<${DeletedNotice} deletion=${deletion} command=${history.undo} destination=${destination} />`}
          ${shown && html`<${shown.is_omitted ? OmittedContents : Contents} name=${name} version=${shown} others=${history.versions} base=${base}
            showsSecrets=${showsSecrets} tab=${chosenOf(TABS, query.tab).name} reveal=${() => setShowsSecrets(true)} />`}
        </div>
        <${Versions} history=${history} shown=${shown} upTo=${top} />
      </div>`;
  };
  return html`
    <section class="card pane" aria-label="Key">
      <header>
        <h2 class="key whole">${name}</h2>
        <div class="row">
          ${revision || top ? html`<a class="button" href=${hrefWith({ revision: "", upto: "" })}>Follow</a>` : html`<${Live} loads=${[changes]} />`}
          ${showsSecrets && html`<button type="button" onClick=${() => setShowsSecrets(false)}>Hide data</button>`}
          ${allowsEdits && isCurrent && html`
            <button type="button" disabled=${!isEditable} title=${isEditable ? undefined : "Only untruncated text or JSON with LF line endings can be edited"}
              onClick=${() => begin("change")}>Edit</button>
            <button type="button" onClick=${() => begin("delete")}>Delete</button>`}
          ${allowsEdits && isOld && html`<button type="button" onClick=${restore}>Restore this version</button>`}
          <a class="button" href=${hrefWith({ key: "", revision: "", upto: "" })} aria-label="Close the key"><${Icon} name="close" /></a>
        </div>
      </header>
      ${whenLoaded(load, show, "You do not have permission to read this key.")}
    </section>`;
}
