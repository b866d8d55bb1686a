// Chromium, driven by the DevTools protocol over a pipe. It can reach nothing but loopback.
import { EventEmitter } from "node:events";
import { newDirectory, start } from "./processes.js";

/** A name that the browser resolves to loopback, as after DNS rebinding. */
export const FOREIGN_HOST = "foreign.test";

const FLAGS = [
  "--headless",
  "--remote-debugging-pipe",
  "--disable-gpu",
  "--disable-dev-shm-usage",
  "--disable-quic",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-extensions",
  "--disable-sync",
  "--no-first-run",
  "--no-proxy-server",
  `--host-resolver-rules=MAP ${FOREIGN_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`,
  // Chromium does not start as root with its sandbox.
  ...(process.getuid?.() === 0 ? ["--no-sandbox"] : []),
];

/** Emits each event of the protocol under `SESSION METHOD`. */
export class Chromium extends EventEmitter {
  #calls = new Map();
  #lastId = 0;
  #child;

  constructor(path) {
    super();
    this.#child = start(path, [...FLAGS, `--user-data-dir=${newDirectory()}`, "about:blank"], 2);
    let rest = "";
    this.#child.stdio[3].on("error", () => {});
    this.#child.stdio[4].setEncoding("utf8").on("data", (chunk) => {
      const messages = (rest + chunk).split("\0");
      rest = messages.pop();
      for (const message of messages) this.#receive(JSON.parse(message));
    });
    this.#child.ended.then(() => {
      for (const id of this.#calls.keys()) this.#receive({ id, error: { message: `Chromium has ended: ${this.#child.log}` } });
    });
  }

  #receive({ id, result, error, sessionId, method, params }) {
    const call = this.#calls.get(id);
    this.#calls.delete(id);
    if (!call) this.emit(`${sessionId} ${method}`, params);
    else if (error) call.reject(new Error(`${call.method}: ${error.message}`));
    else call.resolve(result);
  }

  send(method, params = {}, sessionId = undefined) {
    if (this.#child.hasEnded) return Promise.reject(new Error(`Chromium has ended: ${this.#child.log}`));
    const id = ++this.#lastId;
    this.#child.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    return new Promise((resolve, reject) => this.#calls.set(id, { method, resolve, reject }));
  }
}
