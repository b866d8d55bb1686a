// Numbers, sizes and times in units that people read.

export const NONE = "–";

/** Rounds to three digits. @param {number} value */
const short = (value) => String(Math.abs(value) >= 100 ? Math.round(value) : Number(value.toPrecision(3)));

/** @param {number} value @param {number} base @param {string[]} units */
function scaled(value, base, units) {
  let [rest, at] = [value, 0];
  while (Math.abs(rest) >= 999.5 && at < units.length - 1) [rest, at] = [rest / base, at + 1];
  return short(rest) + units[at];
}

/** @param {number | null | undefined} value */
export const count = (value) => (value == null ? NONE : Math.round(value).toLocaleString("en-US"));

/** @param {number} value @param {string} noun */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {number} value */
export function amount(value) {
  if (value > 0 && value < 0.01) return "<0.01";
  return value < 100 ? String(Number(value.toFixed(value < 1 ? 2 : 1))) : scaled(value, 1000, ["", "k", "M", "G"]);
}

/** @param {number} value */
export const rate = (value) => `${amount(value)}/s`;

/** @param {number | null | undefined} value */
export const bytes = (value) => (value == null ? NONE : scaled(Math.round(value), 1000, [" B", " kB", " MB", " GB", " TB"]));

/** @param {number} value */
export const byteRate = (value) => `${bytes(value)}/s`;

/** @param {number} value */
export const growth = (value) => (value === 0 ? NONE : `${value > 0 ? "+" : "−"}${bytes(Math.abs(value))}`);

/** @param {number} share */
export const percent = (share) => (share > 0 && share < 0.001 ? "<0.1%" : `${Number((100 * share).toFixed(share < 0.1 ? 1 : 0))}%`);

/** @param {number} seconds */
export const latency = (seconds) => (seconds === 0 ? "0" : scaled(seconds * 1e6, 1000, [" µs", " ms", " s"]));

/** Returns a duration in at most two units. @param {number} seconds */
export function duration(seconds) {
  const all = Math.max(0, Math.round(seconds));
  const parts = [Math.floor(all / 86_400), Math.floor(all / 3600) % 24, Math.floor(all / 60) % 60, all % 60];
  const first = parts.findIndex((part) => part > 0);
  const named = parts.map((part, at) => (part > 0 ? `${part} ${["d", "h", "min", "s"][at]}` : ""));
  return first < 0 ? "0 s" : named.slice(first, first + 2).join(" ").trim();
}

/** @param {number} value */
const two = (value) => String(value).padStart(2, "0");

/** Returns the local time of day. @param {number} unixMs */
export function clock(unixMs) {
  const time = new Date(unixMs);
  return [time.getHours(), time.getMinutes(), time.getSeconds()].map(two).join(":");
}

/** Returns the local date and time. @param {number} unixMs */
export function dateTime(unixMs) {
  const time = new Date(unixMs);
  return `${time.getFullYear()}-${two(time.getMonth() + 1)}-${two(time.getDate())} ${clock(unixMs)}`;
}

/** Returns the time, with the date unless that is today. @param {number} unixMs */
export const moment = (unixMs) => (new Date(unixMs).toDateString() === new Date().toDateString() ? clock(unixMs) : dateTime(unixMs));
