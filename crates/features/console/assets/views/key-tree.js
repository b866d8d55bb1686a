// The tree of keys. It loads a page of a level when that is opened, so its work does not grow with the number of keys.
import { asCallError, call } from "../api.js";
import { count, plural } from "../format.js";
import { html } from "../html.js";
import { isTransient, RETRY_MS, useChanges } from "../load.js";
import { Icon } from "../parts/icon.js";
import { Empty, Failure, Waiting } from "../parts/states.js";
import { go } from "../route.js";
import { useEffect, useRef, useState } from "../vendor/hooks.js";

/** @typedef {{page?: KeyLevel, error?: import("../api.js").CallError, isBusy?: boolean}} Level */
/**
 * @typedef {object} TreeRow A `more` row loads the next page of its parent, or tries again.
 * @property {"folder" | "key" | "more"} kind
 * @property {string} name
 * @property {string} parent
 * @property {number} depth
 * @property {string} label
 * @property {number} [keys]
 */

export const DENIED = "Type a prefix you have permission to read, then press Enter.";

/** @param {TreeRow} row */
const idOf = ({ kind, name }) => `${kind} ${name}`;

/** Reads the pages of a level that follow `page`, until it has `wanted` entries. @param {string} prefix @param {KeyLevel | undefined} page @param {number} wanted */
async function readLevel(prefix, page, wanted) {
  let level = page;
  do {
    const more = await call("keys", { prefix, from: level?.next ?? "" });
    level = { ...more, entries: [...(level?.entries ?? []), ...more.entries] };
  } while (level.next !== null && level.entries.length < wanted);
  return level;
}

/** Returns true if a change may add an entry to a level, or take one away. @param {string} prefix @param {KeyLevel} page @param {Change} change */
function affects(prefix, { entries, next }, { key, is_deletion }) {
  if (!key.startsWith(prefix) || (next !== null && key >= next)) return false;
  return is_deletion || !entries.some(({ name, keys }) => (keys === undefined ? key === name : key.startsWith(name)));
}

/** Keeps the levels that are open. @param {string} root @param {string} chosen @param {number} round */
function useLevels(root, chosen, round) {
  const levels = useRef(/** @type {Map<string, Level>} */ (new Map())).current;
  const [, redraw] = useState({});
  const wanted = useRef(chosen);
  wanted.current = chosen;

  /** @param {string} prefix @param {boolean} [goesOn] */
  const open = async (prefix, goesOn = false) => {
    const old = levels.get(prefix)?.page;
    const waiting = { page: old, isBusy: true };
    levels.set(prefix, waiting);
    redraw({});
    /** @type {Level} */
    const level = await readLevel(prefix, goesOn ? old : undefined, old?.entries.length ?? 0).then(
      (page) => ({ page }),
      (error) => ({ page: goesOn ? old : undefined, error: asCallError(error) }),
    );
    if (levels.get(prefix) !== waiting) return;
    levels.set(prefix, level);
    redraw({});
    // The way to the chosen key opens by itself, and so does a folder without another beside it among few keys.
    const entries = old ? [] : (level.page?.entries ?? []);
    const folders = entries.filter((entry) => entry.keys !== undefined);
    const isAlone = folders.length === 1 && entries.length <= 3;
    for (const { name } of folders) if (isAlone || wanted.current.startsWith(name)) open(name);
  };
  /** @param {string} prefix */
  const close = (prefix) => {
    for (const name of levels.keys()) if (name.startsWith(prefix)) levels.delete(name);
    redraw({});
  };
  useEffect(() => {
    for (const prefix of new Set([root, ...levels.keys()])) open(prefix);
  }, [round]);
  // Levels that are outdated or have failed are read again, but not for each change.
  const outdated = useRef(/** @type {Set<string>} */ (new Set())).current;
  useChanges(root, round, ({ changes, has_gap }) => {
    for (const [prefix, { page }] of levels) {
      if (page && (has_gap || changes.some((change) => affects(prefix, page, change)))) outdated.add(prefix);
    }
  });
  useEffect(() => {
    const timer = setInterval(() => {
      for (const [prefix, { error, isBusy }] of levels) {
        if (!isBusy && !document.hidden && (outdated.delete(prefix) || isTransient(error))) open(prefix);
      }
    }, RETRY_MS);
    return () => {
      clearInterval(timer);
      levels.clear();
    };
  }, []);
  return { levels, open, close };
}

/** @param {Map<string, Level>} levels @param {string} parent @param {number} depth @returns {TreeRow[]} */
function rowsOf(levels, parent, depth) {
  const level = levels.get(parent);
  if (!level) return [];
  const rows = (level.page?.entries ?? []).flatMap(({ name, keys }) => {
    /** @type {TreeRow} */
    const row = { kind: keys === undefined ? "key" : "folder", name, parent, depth, keys, label: name.slice(parent.length) || name };
    return row.kind === "folder" ? [row, ...rowsOf(levels, name, depth + 1)] : [row];
  });
  const label = level.isBusy ? "Loading…" : level.error ? `Try again: ${level.error.message}` : "Show more";
  return !level.page || level.page.next !== null ? [...rows, { kind: "more", name: parent, parent, depth, label }] : rows;
}

/** @param {{prefix: string, chosen: string, round: number}} props */
export function KeyTree({ prefix, chosen, round }) {
  const { levels, open, close } = useLevels(prefix, chosen, round);
  const [focused, setFocused] = useState("");
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  const { page, error } = levels.get(prefix) ?? {};
  if (!page) return error ? html`<${Failure} error=${error} retry=${() => open(prefix)} denied=${DENIED} />` : html`<${Waiting} />`;
  if (page.entries.length === 0) return html`<${Empty} icon="keys" title=${prefix ? "No keys with this prefix" : "There are no keys yet"} />`;

  const rows = rowsOf(levels, prefix, 0);
  const ids = rows.map(idOf);
  const current = [focused, `key ${chosen}`].map((id) => ids.indexOf(id)).find((at) => at >= 0) ?? 0;
  /** @param {number} at */
  const focus = (at) => /** @type {HTMLElement | undefined} */ (list.current?.children[at])?.focus();
  /** @param {TreeRow} row @param {number} at */
  const activate = ({ kind, name }, at) => {
    if (kind === "key") go({ key: name, revision: "", upto: "" });
    else if (kind === "folder") levels.has(name) ? close(name) : open(name);
    else if (!levels.get(name)?.isBusy) {
      focus(at - 1);
      open(name, true);
    }
  };
  /** @param {KeyboardEvent} event @param {TreeRow} row @param {number} at */
  const onKey = (event, row, at) => {
    const isOpen = row.kind === "folder" && levels.has(row.name);
    /** @type {Record<string, () => unknown>} */
    const actions = {
      ArrowDown: () => focus(at + 1),
      ArrowUp: () => focus(at - 1),
      Home: () => focus(0),
      End: () => focus(rows.length - 1),
      ArrowRight: () => (isOpen ? focus(at + 1) : row.kind === "folder" && open(row.name)),
      ArrowLeft: () => (isOpen ? close(row.name) : focus(ids.indexOf(`folder ${row.parent}`))),
      Enter: () => activate(row, at),
      " ": () => activate(row, at),
    };
    const action = actions[event.key];
    if (!action || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    action();
  };
  return html`
    <div class="tree fills" role="tree" aria-label="Keys" ref=${list}>
      ${rows.map((row, at) => html`
        <div key=${ids[at]} role="treeitem" class="entry is-${row.kind}" title=${row.name} tabindex=${at === current ? 0 : -1}
          aria-level=${row.depth + 1} aria-expanded=${row.kind === "folder" ? levels.has(row.name) : undefined}
          aria-selected=${row.kind === "key" && row.name === chosen} style=${{ paddingLeft: `${8 + 14 * row.depth}px` }}
          onClick=${() => activate(row, at)} onKeyDown=${(/** @type {KeyboardEvent} */ event) => onKey(event, row, at)}
          onFocus=${() => setFocused(idOf(row))}>
          ${row.kind !== "more" && html`<${Icon} name=${row.kind === "folder" ? "chevron" : "value"} />`}
          <span class=${row.kind === "more" ? "clip" : "clip key"}>${row.label}</span>
          ${row.keys !== undefined && html`<span class="count">${count(row.keys)}</span>`}
        </div>`)}
    </div>
    <footer>${plural(page.keys, "key")}</footer>`;
}
