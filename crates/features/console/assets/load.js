// Loading and polling. Nothing is asked while the tab is hidden.
import { asCallError, call } from "./api.js";
import { useEffect, useRef, useState } from "./vendor/hooks.js";

/** @typedef {import("./api.js").CallError} CallError */
/**
 * @template T
 * @typedef {object} Loaded
 * @property {T | undefined} data The last response. It stays when a later call fails.
 * @property {CallError | undefined} error
 * @property {boolean} isBusy True until the first call after a start or a reload ends.
 * @property {boolean} isPaused
 * @property {(isPaused: boolean) => void} setPaused
 * @property {() => void} reload
 */

/** Statuses that a repeated call would get again. */
const FINAL = [401, 403, 501];
/** Pause before a call that could not reach the cluster is repeated. */
export const RETRY_MS = 3000;

/** Returns true if the server or its cluster was unavailable. @param {CallError | undefined} error */
export const isTransient = (error) => error?.status === 0 || error?.status === 503;

/** Waits for a time, and then until the tab is visible. @param {number} ms @param {AbortSignal} signal */
async function rest(ms, signal) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden && !signal.aborted) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true, signal }));
  }
}

/**
 * Loads data, and again when the inputs change. With `everyMs` it polls. It also tries again while the cluster is unavailable.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {unknown[]} inputs
 * @param {number | (() => number)} [everyMs]
 * @returns {Loaded<T>}
 */
export function useLoad(load, inputs, everyMs) {
  const id = JSON.stringify(inputs);
  const [state, setState] = useState(/** @type {{id?: string, round?: number, data?: T, error?: CallError}} */ ({}));
  const [round, setRound] = useState(0);
  const [isPaused, setPaused] = useState(false);
  const own = state.id === id ? state : {};
  useEffect(() => {
    if (isPaused && own.round === round) return;
    const control = new AbortController();
    const { signal } = control;
    (async () => {
      while (!signal.aborted) {
        try {
          const data = await load(signal);
          if (!signal.aborted) setState({ id, round, data });
        } catch (thrown) {
          const error = asCallError(thrown);
          if (!signal.aborted) setState((last) => ({ id, round, data: last.id === id ? last.data : undefined, error }));
          if (FINAL.includes(error.status)) return;
          if (isTransient(error) && !everyMs) {
            await rest(RETRY_MS, signal);
            continue;
          }
        }
        if (!everyMs || isPaused) return;
        await rest(typeof everyMs === "number" ? everyMs : everyMs(), signal);
      }
    })();
    return () => control.abort();
  }, [id, round, isPaused]);
  return { data: own.data, error: own.error, isBusy: own.round !== round, isPaused, setPaused, reload: () => setRound((last) => last + 1) };
}

/**
 * Follows the changes of the keys with a prefix. The first response has none, and tells the revision at which they begin.
 * @param {string} prefix
 * @param {number} round A new one starts again after a refusal.
 * @param {(changes: Changes, isFirst: boolean) => void} listener
 */
export function useChanges(prefix, round, listener) {
  const position = useRef({ prefix, after: 0 });
  const latest = useRef(listener);
  latest.current = listener;
  /** @param {AbortSignal} signal */
  const poll = async (signal) => {
    const after = position.current.prefix === prefix ? position.current.after : 0;
    const changes = await call("changes", { prefix, after }, signal).catch(async (error) => {
      // The revision is compacted, as after a long pause.
      if (after === 0 || asCallError(error).status !== 400) throw error;
      return { ...(await call("changes", { prefix, after: 0 }, signal)), has_gap: true };
    });
    signal.throwIfAborted();
    position.current = { prefix, after: changes.revision };
    latest.current(changes, after === 0);
    return changes.revision;
  };
  const load = useLoad(poll, [prefix], 700);
  useEffect(() => {
    if (load.error) load.reload();
  }, [round]);
  return load;
}
