// Line icons on a grid of 20 by 20.
import { html } from "../html.js";

const RING = "M10 2.5a7.5 7.5 0 1 0 0 15 7.5 7.5 0 0 0 0-15z";
const PATHS = {
  cluster: "M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h.01M6 14h.01",
  space: "M3 3h14v14H3zM11 3v14M11 10.5h6",
  traffic: "M2 10.5h3.5L8 4l4 12 2.5-5.5H18",
  slow: `${RING}M10 6v4.2l2.8 1.8`,
  day: "M3 4.5h14V17H3zM3 8.5h14M7 2.5v3M13 2.5v3",
  keys: "M6.5 10a3.5 3.5 0 1 0 0 7 3.5 3.5 0 0 0 0-7zM9 11l7.5-7.5M14 6l2.5 2.5",
  leases: "M5 3h10M5 17h10M6.5 3v3L10 10l3.5-4V3M6.5 17v-3L10 10l3.5 4v3",
  users: "M10 3a3.2 3.2 0 1 0 0 6.4A3.2 3.2 0 0 0 10 3zM3.5 17c.5-3 3-4.5 6.5-4.5S16 14 16.5 17",
  backups: "M2.5 4h15v4h-15zM4 8v8.5h12V8M8 11.5h4",
  theme: `${RING}M10 2.5v15M10 7l4-3M10 11l6.5-4.5M10 15l7.3-5`,
  search: "M9 3.5a5.5 5.5 0 1 0 0 11 5.5 5.5 0 0 0 0-11zM13 13l4 4",
  refresh: "M16.5 10a6.5 6.5 0 1 1-2-4.7L16.5 7M16.5 3v4h-4",
  warning: "M10 3 2.5 16.5h15zM10 8.5v3.5M10 14.3h.01",
  info: `${RING}M10 9.5V14M10 6.5h.01`,
  check: `${RING}M6.8 10.2l2.2 2.2 4.2-4.6`,
  lock: "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3",
  folder: "M2.5 4.5h5l2 2h8V16h-15z",
  value: "M5 2.5h6.5L15 6v11.5H5zM8 10h4M8 13h4",
  chevron: "M8 5.5 12.5 10 8 14.5",
  close: "M5 5l10 10M15 5 5 15",
};

/** @param {{name: keyof typeof PATHS}} props */
export const Icon = ({ name }) => html`<svg class="icon icon-${name}" viewBox="0 0 20 20" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
