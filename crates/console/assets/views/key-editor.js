// The dialog that creates, changes or deletes a key, on the condition that it still has the revision that was shown.
import { asCallError, call } from "../api.js";
import { count } from "../format.js";
import { html } from "../html.js";
import { Notice } from "../parts/states.js";
import { useLayoutEffect, useRef, useState } from "../vendor/hooks.js";

/** @typedef {{action: "create" | "change" | "delete", key: string, revision: number, text: string}} Edit */

const WORDS = { create: ["New key", "Create"], change: ["Edit the value", "Save"], delete: ["Delete this key?", "Delete"] };

/** @param {import("../api.js").CallError} error @param {Edit["action"]} action */
function explain({ status, message }, action) {
  if (status === 409 && action === "create") return "This key exists already. Nothing was written.";
  if (status === 409) return "The key has changed since it was shown. Nothing was written. Close this to see its new version.";
  return status === 0 || status === 503 ? `It is unknown whether this was written. ${message}` : message;
}

/** @param {{edit: Edit, onDone: (key: string) => void, onClose: () => void}} props */
export function KeyEditor({ edit, onDone, onClose }) {
  const { action, revision } = edit;
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [problem, setProblem] = useState("");
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  /** @param {SubmitEvent & {currentTarget: HTMLFormElement}} event */
  const submit = async (event) => {
    event.preventDefault();
    const key = event.currentTarget.querySelector("input")?.value ?? edit.key;
    const value = event.currentTarget.querySelector("textarea")?.value;
    setBusy(true);
    try {
      await call(action === "delete" ? "delete" : "put", { key, revision, value });
      dialog.current?.close();
      onDone(key);
    } catch (thrown) {
      setProblem(explain(asCallError(thrown), action));
      setBusy(false);
    }
  };
  const [title, verb] = WORDS[action];
  return html`
    <dialog ref=${dialog} onClose=${onClose} aria-label=${title}>
      <form onSubmit=${submit}>
        <h2>${title}</h2>
        ${action === "create"
          ? html`<label>Key<input class="key" defaultValue=${edit.key} required autocomplete="off" spellcheck=${false} /></label>`
          : html`<p class="key whole">${edit.key}</p>`}
        ${action !== "delete" && html`<label>Value<textarea rows="14" defaultValue=${edit.text} spellcheck=${false} /></label>`}
        ${problem && html`<${Notice} tone="bad">${problem}<//>`}
        <div class="row">
          <span class="muted">${revision ? `Only if the key still has revision ${count(revision)}.` : "Only if the key does not exist."}</span>
          <button type="button" onClick=${() => dialog.current?.close()}>Cancel</button>
          <button type="submit" class=${action === "delete" ? "danger" : "primary"} disabled=${isBusy}>${verb}</button>
        </div>
      </form>
    </dialog>`;
}
