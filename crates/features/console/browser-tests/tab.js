// A tab of the browser. It notes all that a page of the console must never do.
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { until } from "./processes.js";

const KEY_CODES = { Tab: 9, Enter: 13, Escape: 27, End: 35, Home: 36, ArrowLeft: 37, ArrowUp: 38, ArrowRight: 39, ArrowDown: 40 };

/** Runs in each document before its scripts. */
function watchPage() {
  globalThis.ran = () => globalThis.noteProblem("markup has run");
  addEventListener("securitypolicyviolation", (event) => globalThis.noteProblem(`violation of ${event.violatedDirective}`));
  new MutationObserver(() => {
    if (document.querySelector("x-markup, [onerror], body script")) globalThis.noteProblem("text has become markup");
  }).observe(document, { subtree: true, childList: true, attributes: true });
}

/** Runs in the page. Returns the middle of the first element with a text, if nothing covers it. */
function middleOf(selector, text) {
  const element = [...document.querySelectorAll(selector)].find((found) => found.textContent.includes(text) && !found.disabled);
  element?.scrollIntoView({ block: "center" });
  const box = element?.getClientRects()[0];
  const point = box && { x: box.x + Math.min(box.width / 2, 20), y: box.y + Math.min(box.height / 2, 12) };
  return point && element.contains(document.elementFromPoint(point.x, point.y)) && point;
}

export class Tab {
  problems = new Set();
  /** Requests, each with `url`, `headers` and `postData`. */
  requests = [];
  /** Responses that stand in for those of the API, by the name of the call: `[status, body]`. */
  stubs = new Map();

  /** Opens a tab that may ask only `origin`, if that is given. */
  static async open(browser, origin) {
    const { targetId } = await browser.send("Target.createTarget", { url: "about:blank" });
    const { sessionId } = await browser.send("Target.attachToTarget", { targetId, flatten: true });
    const tab = Object.assign(new Tab(), {
      send: (method, params) => browser.send(method, params, sessionId),
      on: (method, listener) => browser.on(`${sessionId} ${method}`, listener),
      close: () => browser.send("Target.closeTarget", { targetId }),
    });
    tab.on("Runtime.bindingCalled", ({ payload }) => tab.problems.add(payload));
    tab.on("Runtime.exceptionThrown", ({ exceptionDetails: { exception, text } }) => tab.problems.add(exception?.description ?? text));
    tab.on("Network.requestWillBeSent", ({ request }) => {
      tab.requests.push(request);
      if (origin && !request.url.startsWith(`${origin}/console`)) tab.problems.add(`request for ${request.url}`);
    });
    tab.on("Fetch.requestPaused", (paused) => tab.#answer(paused).catch(() => {}));
    await Promise.all([
      ...["Page", "Runtime", "Network"].map((domain) => tab.send(`${domain}.enable`)),
      tab.send("Runtime.addBinding", { name: "noteProblem" }),
      origin && tab.send("Page.addScriptToEvaluateOnNewDocument", { source: `(${watchPage})()` }),
      tab.send("Emulation.setFocusEmulationEnabled", { enabled: true }),
      tab.send("Emulation.setDeviceMetricsOverride", { width: 1440, height: 900, deviceScaleFactor: 1, mobile: false }),
      origin && process.env.CONSOLE_ASSETS && tab.#intercept(),
    ]);
    return tab;
  }

  #intercept() {
    return this.send("Fetch.enable", { patterns: [{ urlPattern: "*/console/*", requestStage: "Response" }] });
  }

  /** Keeps the server's header fields, and replaces the body by a stub, or by the file in `CONSOLE_ASSETS`. */
  async #answer({ requestId, request, responseHeaders = [] }) {
    const name = new URL(request.url).pathname.slice("/console/".length) || "index.html";
    const stub = this.stubs.get(name.replace("api/", ""));
    const directory = !name.startsWith("api/") && process.env.CONSOLE_ASSETS;
    if (!stub && !directory) return this.send("Fetch.continueRequest", { requestId });
    const body = stub ? Buffer.from(JSON.stringify(stub[1])) : readFileSync(join(directory, name));
    const kept = responseHeaders.filter((field) => field.name.toLowerCase() !== "content-length");
    return this.send("Fetch.fulfillRequest", { requestId, responseCode: stub?.[0] ?? 200, responseHeaders: kept, body: body.toString("base64") });
  }

  async stub(name, status, body) {
    this.stubs.set(name, [status, body]);
    await this.#intercept();
  }

  /** Calls a function in the page. */
  async run(action, ...args) {
    const expression = `(${action})(...${JSON.stringify(args)})`;
    const { result, exceptionDetails } = await this.send("Runtime.evaluate", { expression, awaitPromise: true, returnByValue: true });
    if (exceptionDetails) throw new Error(exceptionDetails.exception?.description ?? exceptionDetails.text);
    return result.value;
  }

  until(what, probe, ...args) {
    return until(what, () => this.run(probe, ...args));
  }

  goTo(url) {
    return this.send("Page.navigate", { url });
  }

  async reload() {
    await this.run(() => Object.assign(globalThis, { isOld: true }).isOld);
    await this.send("Page.reload");
    await this.until("the reload", () => !globalThis.isOld);
  }

  texts(selector) {
    return this.run((all) => [...document.querySelectorAll(all)].map((element) => element.textContent), selector);
  }

  /** Waits for an element with a text. */
  sees(selector, text = "") {
    return until(`${selector} with ${JSON.stringify(text)}`, async () => (await this.texts(selector)).some((found) => found.includes(text)));
  }

  lacks(selector) {
    return until(`the end of ${selector}`, async () => (await this.texts(selector)).length === 0);
  }

  /** Returns the texts of the elements that are too narrow for them. */
  clipped(selector) {
    const find = (all) => [...document.querySelectorAll(all)].filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.textContent);
    return this.run(find, selector);
  }

  /** Leaves a picture in the directory `CONSOLE_SCREENSHOTS`, if that is set. */
  async photograph(name) {
    const directory = process.env.CONSOLE_SCREENSHOTS;
    if (directory) writeFileSync(join(directory, `${name}.png`), (await this.send("Page.captureScreenshot")).data, "base64");
  }

  /** Moves the mouse to an element. */
  async point(selector, text = "") {
    const point = await this.until(`${selector} with ${JSON.stringify(text)} in sight`, middleOf, selector, text);
    await this.send("Input.dispatchMouseEvent", { type: "mouseMoved", ...point });
  }

  /** Finds and clicks in one step, so that a live update cannot move the element in between. */
  click(selector, text = "") {
    const action = `(selector, text) => {
      const point = (${middleOf})(selector, text);
      if (point) document.elementFromPoint(point.x, point.y).dispatchEvent(new MouseEvent("click", { bubbles: true, cancelable: true }));
      return point;
    }`;
    return this.until(`${selector} with ${JSON.stringify(text)} in sight`, action, selector, text);
  }

  async press(...keys) {
    for (const key of keys) {
      const text = key === "Enter" ? "\r" : key.length === 1 ? key : undefined;
      const event = { key, windowsVirtualKeyCode: KEY_CODES[key] ?? 0 };
      await this.send("Input.dispatchKeyEvent", { type: "keyDown", text, ...event });
      await this.send("Input.dispatchKeyEvent", { type: "keyUp", ...event });
    }
  }

  /** Replaces the text of an input. */
  async fill(selector, text) {
    await this.sees(selector);
    await this.run((one) => {
      document.querySelector(one).focus();
      document.querySelector(one).select();
    }, selector);
    await this.send("Input.insertText", { text });
  }

  hasFocusOn(text) {
    const probe = (wanted) => (document.activeElement.id || document.activeElement.textContent).trim().startsWith(wanted);
    return this.until(`the focus on ${text}`, probe, text);
  }
}
