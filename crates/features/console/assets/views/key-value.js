// Values and their differences, as lines of text.
import { asCallError, call } from "../api.js";
import { count } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Empty, Notice, whenLoaded } from "../parts/states.js";
import { segments } from "../route.js";
import { useState } from "../vendor/hooks.js";

/** Number of lines that are shown at first. */
const LINES_STEP = 2000;
/** The name of a field at the beginning of a line. @type {Partial<Record<Value["format"], RegExp>>} */
const FIELD = { json: /^( *)("(?:[^"\\]|\\.){0,200}")(:.*)$/, kubernetes: /^( *(?:- )*)([^\s"'#-]\S{0,200})(:(?: .*)?)$/ };

/** @param {string} line @param {Value["format"]} format */
function colored(line, format) {
  const match = FIELD[format]?.exec(line);
  return match ? html`${match[1]}<span class="field-name">${match[2]}</span>${match[3]}` : line;
}

/** @template T @param {{label: string, lines: T[], show: (line: T, at: number) => unknown}} props */
function Lines({ label, lines, show }) {
  const [limit, setLimit] = useState(LINES_STEP);
  return html`
    <div class="code fills" role="region" aria-label=${label} tabindex="0">
      ${lines.slice(0, limit).map(show)}
      ${lines.length > limit && html`
        <button type="button" class="more" onClick=${() => setLimit(2 * limit)}>Show more (${count(lines.length - limit)} lines left)</button>`}
    </div>`;
}

/** @param {{value: Value}} props */
export function ValueText({ value: { text, format } }) {
  if (text === "") return html`<${Empty} icon="value" title="The value is empty" />`;
  /** @param {string} line @param {number} at */
  const show = (line, at) => html`<div data-mark=${at + 1}>${colored(line, format)}</div>`;
  return html`<${Lines} label="Value" lines=${text.replace(/\n$/, "").split("\n")} show=${show} />`;
}

const LINE_CLASSES = { "+": "added", "-": "removed", " ": "", "@": "skipped" };

/** @param {{diff: DiffLine[], isSame: boolean}} props */
function DiffLines({ diff, isSame }) {
  if (diff.length === 0) {
    return html`<${Empty} title="No difference">${isSame ? "The value is the same." : "The values differ only in parts that are not shown."}<//>`;
  }
  /** @param {DiffLine} line */
  const show = ([sign, text]) => html`<div class=${LINE_CLASSES[sign]} data-mark=${sign === "@" ? "⋯" : sign}>${text}</div>`;
  return html`<${Lines} label="Difference" lines=${diff} show=${show} />`;
}

/** Shows the difference of a version from the one before it. @param {{version: Version}} props */
export function Difference({ version: { diff, diff_note, change } }) {
  if (diff) return html`<${DiffLines} diff=${diff} isSame=${diff_note?.endsWith("same")} />`;
  const reason = change === "created" ? "This version created the key." : "The previous version is no longer stored.";
  return html`<${Empty} title="Nothing to compare with">${reason}<//>`;
}

/** Loads and shows any other difference. @param {{fields: object}} props */
export function Comparison({ fields }) {
  const load = useLoad((signal) => call("compare", fields, signal), [fields]);
  return whenLoaded(load, ({ diff, is_same, is_cut }) => html`
    ${is_cut && html`<${Notice} tone="plain">Only the beginning of each value is compared.<//>`}<${DiffLines} diff=${diff} isSame=${is_same} />`);
}

/** Buttons that take the stored bytes of a version out of the console. @param {{name: string, revision: number, value: Value}} props */
export function TakeValue({ name, revision, value }) {
  const [said, say] = useState("");
  /** @param {(bytes: Uint8Array<ArrayBuffer>) => Promise<string> | string} use */
  const take = (use) => () =>
    call("value", { key: name, version: revision })
      .then(({ base64 }) => use(Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0))))
      .then(say, (error) => say(asCallError(error).message));
  const download = take((bytes) => {
    const link = Object.assign(document.createElement("a"), { download: segments(name).at(-1), href: URL.createObjectURL(new Blob([bytes])) });
    link.click();
    URL.revokeObjectURL(link.href);
    return "";
  });
  const copy = take(async (bytes) => {
    if (!navigator.clipboard) return "Copying requires HTTPS. Download the value instead.";
    await navigator.clipboard.writeText(value.format === "kubernetes" ? value.text : new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes));
    return "Copied";
  });
  return html`
    <span class="row take">
      <span class="muted" role="status">${said}</span>
      ${value.format !== "binary" && html`<button type="button" onClick=${copy}>Copy</button>`}
      <button type="button" onClick=${download}>Download</button>
    </span>`;
}
