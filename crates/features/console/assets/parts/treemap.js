// A treemap of two levels. The area of a tile is its size, and its colours divide that into live data and history.
import { bytes, percent, plural } from "../format.js";
import { html } from "../html.js";
import { href, keyHref } from "../route.js";
import { useState } from "../vendor/hooks.js";
import { useWidth } from "./width.js";

/** @typedef {{x: number, y: number, width: number, height: number}} Box */

const [HEIGHT, HEAD, GAP] = [440, 24, 3];
/** Smallest tile, in square pixels. Smaller parts are shown together. */
const AREA_MIN = 500;
const FIELDS = /** @type {const} */ (["keys", "live_bytes", "history_bytes", "growth_bytes", "written_bytes"]);

/** @param {SpaceNode} node */
export const sizeOf = (node) => node.live_bytes + node.history_bytes;

/** @param {SpaceNode} node */
export function nodeHref({ kind, name }) {
  if (kind === "rest") return href("keys", { prefix: name });
  return kind === "key" ? keyHref(name) : href("space", { prefix: name });
}

/**
 * Returns parts that add up to a node, the largest first. A part with nearly all of it is replaced by its own.
 * @param {SpaceNode} node @param {number} sizeMin
 * @returns {{stem: string, parts: SpaceNode[]}}
 */
function partsOf(node, sizeMin) {
  let [stem, parts] = [node.name, node.children ?? []];
  for (let first = parts[0]; first?.children && sizeOf(first) >= 0.9 * sizeOf(node); first = parts[0]) {
    [stem, parts] = [first.name, [...first.children, ...parts.slice(1)]];
  }
  parts = parts.filter((part) => sizeOf(part) >= sizeMin);
  /** @type {SpaceNode} */
  const rest = { ...node, kind: parts.length > 0 ? "rest" : node.kind, children: undefined };
  for (const field of FIELDS) rest[field] -= parts.reduce((sum, part) => sum + part[field], 0);
  return { stem, parts: [...parts, rest].filter((part) => sizeOf(part) > 0).sort((a, b) => sizeOf(b) - sizeOf(a)) };
}

/**
 * Lays out nodes in rows of tiles that are nearly square (Bruls, Huizing and van Wijk).
 * @param {SpaceNode[]} nodes @param {Box} whole
 */
function squarify(nodes, whole) {
  const scale = (whole.width * whole.height) / nodes.reduce((sum, node) => sum + sizeOf(node), 0);
  const area = (/** @type {SpaceNode[]} */ row) => scale * row.reduce((sum, node) => sum + sizeOf(node), 0);
  const [tiles, free, left] = [/** @type {{node: SpaceNode, box: Box}[]} */ ([]), { ...whole }, [...nodes]];
  while (left.length > 0) {
    const [isWide, side] = [free.width >= free.height, Math.min(free.width, free.height)];
    /** @param {SpaceNode[]} row */
    const worst = (row) => Math.max(...row.map((node) => Math.abs(Math.log((area(row) / side) ** 2 / area([node])))));
    let length = 1;
    while (length < left.length && worst(left.slice(0, length + 1)) <= worst(left.slice(0, length))) length += 1;
    const row = left.splice(0, length);
    const depth = area(row) / side;
    let offset = 0;
    for (const node of row) {
      const extent = area([node]) / depth;
      const box = isWide ? { y: free.y + offset, width: depth, height: extent } : { x: free.x + offset, width: extent, height: depth };
      tiles.push({ node, box: { ...free, ...box } });
      offset += extent;
    }
    Object.assign(free, isWide ? { x: free.x + depth, width: free.width - depth } : { y: free.y + depth, height: free.height - depth });
  }
  return tiles;
}

/** @param {Box} box */
const place = ({ x, y, width, height }) => ({
  left: `${Math.round(x)}px`,
  top: `${Math.round(y)}px`,
  width: `${Math.max(1, Math.round(x + width) - Math.round(x) - GAP)}px`,
  height: `${Math.max(1, Math.round(y + height) - Math.round(y) - GAP)}px`,
});

/** @param {SpaceNode} node @param {string} stem */
function labelOf({ kind, name }, stem) {
  if (kind === "rest") return "others";
  return (name.startsWith(stem) && name.slice(stem.length)) || name || "all keys";
}

/** @param {{root: SpaceNode, hasHistory: boolean}} props */
export function Treemap({ root, hasHistory }) {
  const { ref, width } = useWidth();
  const [pointed, setPointed] = useState(/** @type {SpaceNode | null} */ (null));
  const sizeMin = (sizeOf(root) * AREA_MIN) / (width * HEIGHT);
  /** @param {SpaceNode} node */
  const facts = (node) =>
    `${plural(node.keys, "key")} · ${bytes(node.live_bytes)} live${hasHistory ? ` · ${bytes(node.history_bytes)} history` : ""}` +
    ` · ${percent(sizeOf(node) / sizeOf(root))}`;
  /** @param {SpaceNode} node */
  const link = (node) => ({
    href: node.kind === "prefix" && node.name === root.name ? href("keys", { prefix: node.name }) : nodeHref(node),
    "aria-label": `${node.kind === "rest" ? "Others in " : ""}${node.name}: ${facts(node)}`,
    onPointerEnter: () => setPointed(node),
    onFocus: () => setPointed(node),
  });
  /** @param {SpaceNode} node @param {Box} box @param {string} stem */
  const tile = (node, box, stem) => html`
    <a class="tile ${node.kind}" style=${place(box)} ...${link(node)}>
      <i style=${{ height: `${(100 * node.history_bytes) / sizeOf(node)}%` }} />
      ${box.width > 44 && box.height > 26 && html`<b>${labelOf(node, stem)}</b>`}
      ${box.width > 62 && box.height > 44 && html`<span>${bytes(sizeOf(node))}</span>`}
    </a>`;
  /** @param {SpaceNode} node @param {Box} box @param {string} stem */
  const group = (node, box, stem) => {
    const inner = partsOf(node, Math.max(3 * sizeMin, sizeOf(node) / 40));
    if (box.width < 130 || box.height < 100 || inner.parts.length < 2) return tile(node, box, stem);
    const body = { x: box.x + GAP, y: box.y + HEAD, width: box.width - 2 * GAP, height: box.height - HEAD - GAP };
    return html`
      <a class="tile-group" style=${place(box)} ...${link(node)}><b>${labelOf(node, stem)}</b><span>${bytes(sizeOf(node))}</span></a>
      ${squarify(inner.parts, body).map((part) => tile(part.node, part.box, node.name))}`;
  };
  const { stem, parts } = partsOf(root, sizeMin);
  const told = pointed ?? root;
  return html`
    ${stem !== root.name && html`<div class="readout"><span>Nearly all of it is in <a class="key" href=${href("space", { prefix: stem })}>${stem}</a></span></div>`}
    <div class="treemap" ref=${ref} style=${{ height: `${HEIGHT}px` }} onPointerLeave=${() => setPointed(null)}>
      ${width > 0 && squarify(parts, { x: 0, y: 0, width: width + GAP, height: HEIGHT + GAP }).map(({ node, box }) => group(node, box, stem))}
    </div>
    <div class="readout">
      <span class="clip">${told.kind === "rest" && "Others in "}<span class="key">${told.name || "All keys"}</span></span>
      <span class="muted">${facts(told)}</span>
    </div>`;
}
