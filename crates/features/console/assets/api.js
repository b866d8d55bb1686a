// Calls of the API, and the credentials that go with them.

const SECRET_ITEM = "quorate-secret";
/** Longest time of a call. Only a scan of etcd's keys may take longer. */
const PATIENCE_MS = 30_000;

/** Token of the user. It is only in memory. */
let token = "";
let onUnauthorized = () => {};

/** A call that has failed. The status is 0 if there is no response. */
export class CallError extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** @param {unknown} error */
export const asCallError = (error) => (error instanceof CallError ? error : new CallError(-1, String(error)));

/** Moves the secret of `quoratectl console` out of the address. Returns true if there is one. */
export function takeSecret() {
  const secret = /^#secret=(\w*)/.exec(location.hash)?.[1];
  if (secret === undefined) return false;
  history.replaceState(null, "", `${location.pathname}#/cluster`);
  sessionStorage.setItem(SECRET_ITEM, secret);
  return true;
}

export const forgetSecret = () => sessionStorage.removeItem(SECRET_ITEM);

export const hasToken = () => token !== "";

/** @param {string} next */
export function setToken(next) {
  token = next;
}

/** Sets what happens when a call lacks valid credentials. @param {() => void} listener */
export function whenUnauthorized(listener) {
  onUnauthorized = listener;
}

/**
 * @template {keyof Responses} Name
 * @param {Name} name
 * @param {object} [fields]
 * @param {AbortSignal} [signal]
 * @returns {Promise<Responses[Name]>}
 */
export async function call(name, fields = {}, signal) {
  const isOpen = name === "session" || name === "login" || name === "verdict";
  const sentToken = isOpen ? "" : token;
  const authorization = sentToken || sessionStorage.getItem(SECRET_ITEM);
  const signals = [signal ?? [], name === "space" ? [] : AbortSignal.timeout(PATIENCE_MS)].flat();
  const response = await fetch(`api/${name}`, {
    method: "POST",
    headers: { "content-type": "application/json", ...(authorization ? { authorization } : {}) },
    body: JSON.stringify(fields),
    signal: AbortSignal.any(signals),
  }).catch(() => {
    throw new CallError(0, "The server is unreachable.");
  });
  const body = await response.json().catch(() => undefined);
  if (response.ok && body !== undefined) return body;
  if (response.status === 401 && !isOpen && sentToken === token) onUnauthorized();
  throw new CallError(response.status, body?.error ?? `The response is malformed (status ${response.status}).`);
}
