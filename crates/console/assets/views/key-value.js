// Values and their differences, as lines of text.
import { count } from "../format.js";
import { html } from "../html.js";
import { Empty } from "../parts/states.js";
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

/** @param {{version: Version}} props */
export function Difference({ version: { diff, change, value } }) {
  if (!diff) {
    const reason = change === "created" ? "This version has created the key." : "The version before this one is no longer stored.";
    return html`<${Empty} title="Nothing to compare with">${reason}<//>`;
  }
  if (diff.length === 0) {
    return html`<${Empty} title="No difference">${value?.has_hidden_data ? "The hidden data may differ." : "The value reads as it did before."}<//>`;
  }
  /** @param {DiffLine} line */
  const show = ([sign, text]) => html`<div class=${LINE_CLASSES[sign]} data-mark=${sign === "@" ? "⋯" : sign}>${text}</div>`;
  return html`<${Lines} label="Difference" lines=${diff} show=${show} />`;
}
