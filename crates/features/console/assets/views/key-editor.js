// The dialog that creates, changes, restores or deletes a key, on the condition that it still has the revision that was shown.
import { asCallError, call } from "../api.js";
import { dropDraft, keepDraft } from "../draft.js";
import { html } from "../html.js";
import { Notice } from "../parts/states.js";
import { syntaxProblem } from "../syntax.js";
import { useLayoutEffect, useRef, useState } from "../vendor/hooks.js";
import { Comparison } from "./key-value.js";

/** @typedef {import("../draft.js").Edit} Edit */

const WORDS = {
  create: ["New key", "Create"],
  change: ["Edit the value", "Save"],
  restore: ["Restore this version?", "Restore"],
  delete: ["Delete this key?", "Delete"],
};

/** @param {import("../api.js").CallError} error @param {Edit["action"]} action */
function explain({ status, message }, action) {
  if (status === 409 && action === "create") return "This key already exists. Nothing was written.";
  if (status === 409 && action === "change") return "The key has changed since it was loaded. Nothing was written.";
  if (status === 409) return "The key has changed since it was loaded. Nothing was written. Close this dialog to see the new version.";
  if (status === 403) return `You do not have permission to write this key. ${message}`;
  return status === 0 || status === 503 ? `The write may or may not have succeeded. ${message}` : message;
}

/** @param {{begun: Edit, user: string, onDone: (key: string) => void, onClose: () => void}} props */
export function KeyEditor({ begun, user, onDone, onClose }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [edit, setEdit] = useState(begun);
  const { action, key, revision, text, version } = edit;
  const [isReviewing, setReviewing] = useState(action === "restore");
  const [problem, setProblem] = useState(/** @type {import("../api.js").CallError | undefined} */ (undefined));
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  /** @param {"key" | "text"} field @returns {(event: {currentTarget: HTMLInputElement}) => void} */
  const input = (field) => ({ currentTarget }) => {
    const next = { ...edit, [field]: currentTarget.value };
    setEdit(next);
    keepDraft(user, next);
  };
  const close = () => {
    dropDraft();
    dialog.current?.close();
  };
  /** Makes the draft apply to the key as it is now. */
  const rebase = async () => {
    const [newest] = (await call("history", { key, count: 1 })).versions;
    const exists = newest !== undefined && newest.change !== "deleted";
    /** @type {Edit} */
    const next = { ...edit, action: exists ? "change" : "create", revision: exists ? newest.revision : 0 };
    setEdit(next);
    keepDraft(user, next);
    setReviewing(exists);
    setProblem(undefined);
  };
  const needsReview = action === "change" && !isReviewing;
  /** @param {SubmitEvent} event */
  const submit = async (event) => {
    event.preventDefault();
    if (needsReview) return setReviewing(true);
    setBusy(true);
    try {
      await call(action === "create" || action === "change" ? "put" : action, { key, revision, version, value: text });
      close();
      onDone(key);
    } catch (thrown) {
      setProblem(asCallError(thrown));
      setBusy(false);
    }
  };
  const [title, verb] = WORDS[action];
  const warning = edit.losesLease ? "This version had a lease, which is not restored. The key will never expire." : syntaxProblem(edit);
  return html`
    <dialog ref=${dialog} onClose=${onClose} aria-label=${title}>
      <form onSubmit=${submit}>
        <h2>${title}</h2>
        ${action === "create"
          ? html`<label>Key<input class="key" value=${key} onInput=${input("key")} required autocomplete="off" spellcheck=${false} /></label>`
          : html`<p class="key whole">${key}</p>`}
        ${isReviewing
          ? revision > 0 && html`<div class="review"><${Comparison} fields=${{ key, before: revision, version, value: text }} /></div>`
          : action !== "delete" && html`<label>Value<textarea rows="14" value=${text} onInput=${input("text")} spellcheck=${false} /></label>`}
        ${warning && html`<${Notice}>${warning}<//>`}
        ${problem && html`
          <${Notice} tone="bad">
            ${explain(problem, action)}${" "}
            ${problem.status === 409 && action === "change" && html`
              <button type="button" class="link" onClick=${() => rebase().catch((thrown) => setProblem(asCallError(thrown)))}>Compare with the new version</button>`}
          <//>`}
        <div class="row">
          <span class="muted">${revision ? `Applies only if the key is still at revision ${revision}.` : "Applies only if the key does not exist."}</span>
          ${action === "change" && isReviewing && html`<button type="button" onClick=${() => setReviewing(false)}>Back</button>`}
          <button type="button" onClick=${close}>Cancel</button>
          <button type="submit" class=${action === "delete" ? "danger" : "primary"} disabled=${isBusy}>
            ${needsReview ? "Review" : warning ? `${verb} anyway` : verb}
          </button>
        </div>
      </form>
    </dialog>`;
}
