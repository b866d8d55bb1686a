// Addresses of the views: `#/VIEW?NAME=VALUE`.
import { useLayoutEffect, useState } from "./vendor/hooks.js";

/** @typedef {Record<string, string | undefined>} Query */

function current() {
  const [, view = "", search = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { view: view || "cluster", query: /** @type {Query} */ (Object.fromEntries(new URLSearchParams(search))) };
}

export function useRoute() {
  const [route, setRoute] = useState(current);
  useLayoutEffect(() => {
    const update = () => setRoute(current());
    addEventListener("hashchange", update);
    update();
    return () => removeEventListener("hashchange", update);
  }, []);
  return route;
}

/** Returns the address of a view, without empty fields. @param {string} view @param {Query} [query] */
export function href(view, query = {}) {
  const fields = Object.entries(query).flatMap(([name, value]) => (value ? [[name, value]] : []));
  const search = new URLSearchParams(fields).toString().replaceAll("%2F", "/").replaceAll("%3A", ":");
  return `#/${view}${search && "?"}${search}`;
}

/** Returns the current address with some fields changed. @param {Query} changes */
export function hrefWith(changes) {
  const { view, query } = current();
  // The version to compare with belongs to a key.
  return href(view, { ...query, ...("key" in changes ? { base: "" } : {}), ...changes });
}

/** @param {Query} changes */
export function go(changes) {
  location.hash = hrefWith(changes);
}

/** Splits a key after each `/` and `:`. @param {string} key @returns {string[]} */
export const segments = (key) => key.match(/[^/:]*[/:]|[^/:]+/g) ?? [];

/** Returns the address of a key, in the tree of its prefix. @param {string} key */
export const keyHref = (key) => href("keys", { prefix: segments(key).slice(0, -1).join(""), key });
