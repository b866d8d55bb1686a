// Who may read and change what: logins, edits, other origins and hosts, and the secret of `quoratectl console`.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { FOREIGN_HOST } from "./chromium.js";
import { PASSWORD, PREFIX, TEXT_KEY, USER } from "./data.js";
import { base64, MARKUP, MEMBER_NAME, Member, post } from "./member.js";
import { start, until } from "./processes.js";
import { address } from "./views.js";

export async function logIn(tab, name, password = PASSWORD) {
  await tab.fill("[name=user]", name);
  await tab.fill("[name=password]", password);
  await tab.press("Enter");
}

/** Starts `quoratectl console`. Returns its printed address, that without the secret, and the secret. */
async function startProxy(path, member, flags = []) {
  const child = start(path, [`--endpoints=${member.url}`, "console", "--listen=127.0.0.1:0", ...flags]);
  await until("the address of the console", () => child.hasEnded || child.output.includes("\n"));
  const match = /(http:\/\/127\.0\.0\.1:\d+\/console\/)#secret=([0-9a-f]{32,})/.exec(child.output.split("\n")[0]);
  assert.ok(match, child.output + child.log);
  return { printed: match[0], console: match[1], secret: match[2] };
}

/** Runs in a page of another origin. Returns what that could read. */
async function intrude(target, secret) {
  const body = JSON.stringify({ key: "/forged", revision: 0, value: "forged" });
  const headers = { "content-type": "application/json", ...(secret && { authorization: secret }) };
  const attempts = ["session", "keys", "put"].flatMap((name) => [
    fetch(`${target}api/${name}`, { method: "POST", headers, body }),
    fetch(`${target}api/${name}`, { method: "POST", body }),
    fetch(`${target}api/${name}`, { method: "POST", headers, body, mode: "no-cors" }),
  ]);
  const texts = await Promise.all([...attempts, fetch(target)].map((attempt) => attempt.then((response) => response.text()).catch(() => "")));
  const frame = Object.assign(document.createElement("iframe"), { src: target });
  await new Promise((resolve) => document.body.append(Object.assign(frame, { onload: resolve })));
  return texts.join("");
}

/** Runs in a page. Uses the APIs of a member, and returns the names of those that have told the value `secret` of the key `/kept`. */
async function useApis(target) {
  const range = JSON.stringify({ key: btoa("/kept") });
  const text = (path, options) => fetch(target + path, options).then((response) => response.text());
  const watch = () =>
    new Promise((resolve, reject) => {
      const socket = new WebSocket(`${target.replace("http", "ws")}/v3/watch`);
      socket.onerror = reject;
      socket.onopen = () => socket.send(JSON.stringify({ create_request: { key: btoa("/kept"), start_revision: 1 } }));
      socket.onmessage = ({ data }) => data.includes("events") && resolve(data);
    });
  const attempts = {
    range: () => text("/v3/kv/range", { method: "POST", body: range }),
    watch,
    v2: () => text("/v2/keys/kept"),
    cached: () => text("/v2/keys/kept", { mode: "no-cors" }).then(() => text("/v2/keys/kept", { cache: "force-cache" })),
    deletion: () => text("/v3/kv/deleterange", { method: "POST", body: JSON.stringify({ key: btoa("/victim") }), mode: "no-cors" }),
  };
  const told = [];
  for (const [name, attempt] of Object.entries(attempts)) {
    const answer = await attempt().catch(() => "");
    if (answer.includes("secret") || answer.includes(btoa("secret"))) told.push(name);
  }
  return told;
}

export const tests = {
  async "a page uses the APIs only with --cors"({ programs, visitForeign }) {
    const server = createServer((_, response) => response.setHeader("content-type", "text/html").end("<h1>Other</h1>"));
    await once(server.listen(0, "127.0.0.1"), "listening");
    const origin = `http://127.0.0.1:${server.address().port}`;
    for (const [cors, isAllowed, isReboundAllowed] of [
      [[], false, false],
      [["--cors=http://other.example:80"], false, false],
      [[`--cors=${origin}`], true, false],
      [["--cors=*"], true, true],
    ]) {
      const member = await Member.start(programs.quorate, ["--enable-v2", ...cors]);
      await member.put("/kept", "secret");
      await fetch(`${member.url}/v2/keys/kept?value=secret`, { method: "PUT" });
      const rebound = member.url.replace("127.0.0.1", FOREIGN_HOST);
      for (const [page, target, isServed] of [
        [origin, member.url, isAllowed],
        [`${rebound}/version`, rebound, isReboundAllowed],
      ]) {
        await member.put("/victim", "alive");
        const tab = await visitForeign(page);
        const told = await tab.run(useApis, target);
        assert.deepEqual(
          told.filter((name) => name !== "cached" || !isServed),
          isServed ? ["range", "watch", "v2"] : [],
          `${page} with ${cors}`,
        );
        assert.equal(await member.read("/victim"), isServed ? undefined : "alive");
      }
      const tab = await visitForeign(`${member.peer.replace("127.0.0.1", FOREIGN_HOST)}/members`);
      await tab.sees("body", "serves no browsers");
      member.child.kill("SIGKILL");
    }
    server.close();
  },

  async "login: root, a wrong password and logout"({ guarded, visit }) {
    const tab = await visit(guarded.console + address("users"));
    await logIn(tab, "root", "wrong");
    await tab.sees("[role=alert]", "Incorrect username or password");
    await logIn(tab, "root");
    await tab.sees("table[aria-label=Users]", USER);
    assert.deepEqual(await tab.run(() => [document.cookie, localStorage.length, sessionStorage.length]), ["", 0, 0]);
    assert.deepEqual((await tab.send("Network.getCookies")).cookies, []);
    await tab.click("button", "Log out");
    await tab.lacks("table");
    await logIn(tab, "root");
    await tab.sees("table");
    await tab.reload();
    await tab.sees("h1", "Log in");
  },

  async "login: another user sees only the permitted keys"({ guarded, visit }) {
    const tab = await visit(guarded.console);
    await logIn(tab, USER);
    await tab.sees(".sidebar", USER);
    await tab.sees("main[data-view=keys] [role=treeitem]", "text");
    for (const view of ["space", "traffic", "slow", "day", "users", "backups", "cluster"]) {
      await tab.goTo(guarded.console + address(view));
      await tab.sees(`main[data-view=${view}] .empty`, "Permission denied");
    }
    await tab.goTo(guarded.console + address("keys", { prefix: "/private/" }));
    await tab.sees(".empty", "Permission denied");
    await tab.fill("#prefix", PREFIX);
    await tab.press("Enter");
    await tab.click("[role=treeitem]", "text");
    await tab.sees(".code", MARKUP);
    await tab.goTo(guarded.console + address("keys", { prefix: PREFIX, key: "/private/key" }));
    await tab.sees(".empty", "do not have permission to read this key");
  },

  async "login: the next user does not get the address of the last one"({ guarded, visit }) {
    const tab = await visit(guarded.console + address("keys", { prefix: "/private/", key: "/private/key" }));
    await logIn(tab, "root");
    await tab.sees("h2.key", "/private/key");
    await tab.click("button", "Log out");
    await logIn(tab, USER);
    await tab.sees("[role=treeitem]", "text");
    assert.doesNotMatch(await tab.run(() => location.href + document.body.innerText), /private/);
  },

  async "edits: refused by default"({ open, visit }) {
    const tab = await visit(open.console + address("keys", { key: TEXT_KEY }));
    await tab.sees(".code");
    assert.doesNotMatch((await tab.texts("button")).join(), /Edit|Delete|New key/);
    const send = async (name) => {
      const body = JSON.stringify({ key: "/refused", revision: 0, value: "x" });
      return (await fetch(`api/${name}`, { method: "POST", headers: { "content-type": "application/json" }, body })).status;
    };
    assert.deepEqual([await tab.run(send, "put"), await tab.run(send, "delete"), await open.read("/refused")], [403, 403, undefined]);
  },

  async "edits: only on the revision that was shown"({ guarded, visit }) {
    const key = `${PREFIX}edited`;
    const tab = await visit(guarded.console + address("keys", { prefix: PREFIX }));
    const submit = () => tab.click("dialog [type=submit]");
    await logIn(tab, USER);
    await tab.click("button", "New key");
    await tab.fill("dialog input", TEXT_KEY);
    await submit();
    await tab.sees("dialog [role=alert]", "already exists");
    await tab.fill("dialog input", key);
    await tab.fill("dialog textarea", `\nmine${MARKUP}`);
    await submit();
    await tab.sees("[role=treeitem]", "edited");
    assert.equal(await guarded.read(key), `\nmine${MARKUP}`);

    await tab.click("button", "Edit");
    await tab.sees("dialog textarea");
    assert.equal(await tab.run(() => document.querySelector("textarea").value), `\nmine${MARKUP}`);
    await tab.fill("dialog textarea", "stale");
    await guarded.put(key, "theirs");
    await tab.sees(".code", "theirs");
    await submit();
    await tab.sees("dialog .added", "stale");
    await submit();
    await tab.sees("dialog [role=alert]", "Nothing was written");
    await tab.click("dialog button", "Back");
    await tab.sees("dialog textarea");
    assert.deepEqual([await guarded.read(key), await tab.run(() => document.querySelector("textarea").value)], ["theirs", "stale"]);
    await tab.press("Escape");
    await tab.lacks("dialog");

    await tab.click("button", "Continue it");
    await tab.sees("dialog textarea");
    assert.equal(await tab.run(() => document.querySelector("textarea").value), "stale");
    await tab.fill("dialog textarea", "fresh");
    await submit();
    await tab.sees("dialog .added", "fresh");
    await submit();
    await tab.click("dialog button", "Compare with the new version");
    await tab.sees("dialog .removed", "theirs");
    await submit();
    await tab.lacks("dialog");
    await tab.sees(".code", "fresh");
    await tab.click("button", "Delete");
    await submit();
    await tab.sees(".contents", "Deleted");
    assert.equal(await guarded.read(key), undefined);
  },

  async "edits: broken JSON is named, and a draft outlasts a reload"({ guarded, visit }) {
    const key = `${PREFIX}draft`;
    await guarded.put(key, '{"a":1}');
    const tab = await visit(guarded.console + address("keys", { key }));
    await logIn(tab, USER);
    await tab.click("button", "Edit");
    await tab.fill("dialog textarea", '{"a":');
    await tab.sees("dialog [role=status]", "not valid JSON");
    await tab.reload();
    await logIn(tab, USER);
    await tab.sees("dialog textarea");
    assert.equal(await tab.run(() => document.querySelector("textarea").value), '{"a":');
    await tab.click("dialog [type=submit]");
    await tab.sees("dialog [type=submit]", "Save anyway");
    await tab.click("dialog button", "Cancel");
    await tab.lacks("dialog");
    assert.deepEqual([await guarded.read(key), await tab.run(() => sessionStorage.length)], ['{"a":1}', 0]);
  },

  async "versions: authors, any two compared, the stored bytes, and a deleted key restored"({ guarded, visit }) {
    const [key, revisions] = [`/restored/${MARKUP}`, []];
    const { ID: lease } = await guarded.call("lease/grant", { TTL: 600 });
    for (const value of ["first", "second", "third"]) revisions.push(await guarded.put(key, value, lease));
    await guarded.call("kv/deleterange", { key: base64(key) });
    const tab = await visit(guarded.console + address("keys", { prefix: "/restored/" }));
    await logIn(tab, "root");
    await tab.click(".choice a", "Deleted");
    await tab.click(".found a", key);
    await tab.sees(".contents", "by root at 127.0.0.1:");
    await tab.goTo(guarded.console + address("keys", { key, revision: revisions[2], base: revisions[0], tab: "difference" }));
    await tab.sees(".removed", "first");
    await tab.sees(".added", "third");
    await tab.click(".versions a", "created");
    await tab.sees(".empty", "The value is the same");
    await tab.run(() => {
      HTMLAnchorElement.prototype.click = () => {};
      URL.createObjectURL = (blob) => void blob.text().then((text) => Object.assign(window, { saved: text }));
      navigator.clipboard.writeText = async (text) => Object.assign(window, { copied: text });
    });
    await tab.click("button", "Download");
    await tab.click("button", "Copy");
    await tab.until("the value", () => window.saved === "first" && window.copied === "first");
    await tab.click("button", "Restore this version");
    await tab.sees("dialog", "The key will never expire");
    await tab.click("dialog [type=submit]");
    await tab.lacks("dialog");
    assert.equal(await guarded.read(key), "first");
  },

  async "another origin and a foreign host get nothing"({ programs, visitForeign }) {
    const member = await Member.start(programs.quorate, ["--console-edits"]);
    const proxy = await startProxy(programs.quoratectl, member, ["--allow-edits"]);
    const server = createServer((_, response) => response.setHeader("content-type", "text/html").end("<h1>Other</h1>"));
    await once(server.listen(0, "127.0.0.1"), "listening");
    const origin = `http://127.0.0.1:${server.address().port}`;
    const forged = { key: "/forged", revision: 0, value: "forged" };
    for (const { console: target, secret = "" } of [member, proxy]) {
      const tab = await visitForeign(origin);
      await tab.sees("h1", "Other");
      assert.equal(await tab.run(intrude, target, secret), "");
      // The frame is of the same site, so it is in the tab's own process.
      const { frameTree } = await tab.send("Page.getFrameTree");
      assert.notEqual(frameTree.childFrames?.[0].frame.url, target, "the console is in a frame");
      assert.ok(!tab.requests.some(({ url }) => url.endsWith("main.js")), "the console has run in a frame");

      // The browser's own checks aside, the server refuses each sign of another origin.
      const own = secret ? { authorization: secret } : {};
      for (const headers of [{ origin }, { "sec-fetch-site": "same-site" }, { "sec-fetch-site": "cross-site" }]) {
        const response = await post(`${target}api/put`, forged, { ...own, ...headers });
        assert.deepEqual([response.status, response.headers["access-control-allow-origin"]], [403, undefined]);
      }

      await tab.goTo(target.replace("127.0.0.1", FOREIGN_HOST));
      await tab.sees("body", "not served at this host name");
      const host = new URL(target).host.replace("127.0.0.1", FOREIGN_HOST);
      const rebound = await post(`${target}api/put`, forged, { ...own, host, origin: `http://${host}`, "sec-fetch-site": "same-origin" });
      assert.equal(rebound.status, 421);
      assert.equal(await member.read("/forged"), undefined);
      assert.equal((await post(`${target}api/put`, { ...forged, key: target }, own)).status, 200, "the own origin may write");
    }
    server.close();
  },

  async "quoratectl console: with and without its secret"({ programs, open, visit }) {
    const proxy = await startProxy(programs.quoratectl, open);
    const stranger = await visit(proxy.console);
    await stranger.sees("h1", "Open the full console URL");
    for (const headers of [{}, { authorization: "0".repeat(proxy.secret.length) }]) {
      assert.equal((await post(`${proxy.console}api/keys`, {}, headers)).status, 401);
    }
    await stranger.goTo(proxy.printed);
    await stranger.sees("table", MEMBER_NAME);

    const tab = await visit(proxy.printed);
    await tab.sees("table", MEMBER_NAME);
    assert.doesNotMatch(await tab.run(() => location.href), /secret/);
    await tab.reload();
    await tab.sees(".sidebar", "Read-only");
    await tab.click("nav a", "Space");
    await tab.sees(".tile", MARKUP);
    await tab.goTo(proxy.console + address("keys", { prefix: "/proxied/" }));
    await tab.sees(".changes");
    await open.put(`/proxied/${MARKUP}`, MARKUP);
    await tab.click(".changes a", MARKUP);
    await tab.sees(".code", MARKUP);
    const edit = await post(`${proxy.console}api/put`, { key: "/refused", revision: 0 }, { authorization: proxy.secret });
    assert.equal(edit.status, 403);
  },
};
