// A search in the names of keys. It goes on in steps, and stops when it has enough to show.
import { asCallError, call } from "../api.js";
import { count, plural } from "../format.js";
import { html } from "../html.js";
import { Empty, Failure } from "../parts/states.js";
import { hrefWith } from "../route.js";
import { useEffect, useState } from "../vendor/hooks.js";
import { DENIED } from "./key-tree.js";

/** Numbers of found and of searched keys after which the user has to ask for more. */
const [FOUND_MAX, SEARCHED_MAX] = [100, 1_000_000];

/** @param {string} key @param {string} text */
export function marked(key, text) {
  const at = key.toLowerCase().indexOf(text.toLowerCase());
  return at < 0 ? key : html`${key.slice(0, at)}<mark>${key.slice(at, at + text.length)}</mark>${key.slice(at + text.length)}`;
}

/** @param {{prefix: string, text: string, chosen: string}} props */
export function KeySearch({ prefix, text, chosen }) {
  const [result, setResult] = useState(/** @type {Responses["search"]} */ ({ keys: [], searched: 0, next: "" }));
  const [error, setError] = useState(/** @type {import("../api.js").CallError | undefined} */ (undefined));
  const [isRunning, setRunning] = useState(true);
  useEffect(() => {
    if (!isRunning) return;
    const control = new AbortController();
    const run = async () => {
      let all = result;
      while (all.next !== null && all.keys.length - result.keys.length < FOUND_MAX && all.searched - result.searched < SEARCHED_MAX) {
        const step = await call("search", { prefix, text, from: all.next }, control.signal);
        all = { keys: [...all.keys, ...step.keys], searched: all.searched + step.searched, next: step.next };
        setResult(all);
      }
    };
    setError(undefined);
    run()
      .catch((thrown) => control.signal.aborted || setError(asCallError(thrown)))
      .then(() => control.signal.aborted || setRunning(false));
    return () => control.abort();
  }, [isRunning]);

  const { keys, searched, next } = result;
  return html`
    <div class="found fills">
      ${keys.map((key) => html`
        <a class="entry" href=${hrefWith({ key, revision: "", upto: "" })} aria-current=${key === chosen ? "true" : undefined}>
          <span class="key">${marked(key, text)}</span>
        </a>`)}
      ${error && html`<${Failure} error=${error} retry=${() => setRunning(true)} denied=${DENIED} />`}
      ${keys.length === 0 && next === null && html`
        <${Empty} icon="search" title="No matching keys"><a href=${hrefWith({ list: "deleted" })}>Search the deleted keys</a><//>`}
    </div>
    <footer>
      <span role="status">${count(keys.length)} found in ${next === null ? "all" : "the first"} ${plural(searched, "key")}</span>
      ${next !== null && html`<button type="button" onClick=${() => setRunning(!isRunning)}>${isRunning ? "Stop" : "Continue search"}</button>`}
    </footer>`;
}
