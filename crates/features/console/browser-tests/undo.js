// The ways from a deletion to the command that undoes it.
import assert from "node:assert/strict";
import { logIn } from "./access.js";
import { PASSWORD } from "./data.js";
import { base64, MARKUP, Member } from "./member.js";
import { start } from "./processes.js";
import { address } from "./views.js";

const KEYS = Array.from({ length: 120 }, (_, number) => `/shop/${number % 3 ? "orders" : `users${MARKUP}`}/${1000 + number}`);

/** Stores keys, and deletes them one by one. */
async function makeMistake(member) {
  for (const key of KEYS) await member.put(key, `value of ${key}`);
  for (const key of KEYS) await member.call("kv/deleterange", { key: base64(key) });
}

/** Runs the command in an element through a shell. */
async function paste({ quoratectl }, tab, selector) {
  const [command] = await tab.texts(`${selector} .command code`);
  const shell = start("/bin/sh", ["-c", `quoratectl() { "$0" "$@"; }; ${command} --yes`, quoratectl]);
  await shell.ended;
  assert.equal(shell.exitCode, 0, `${command}: ${shell.log}`);
}

export const tests = {
  async "undo: a deleted prefix has times, a search, a preview and a command"({ programs, visit }) {
    const member = await Member.start(programs.quorate);
    await makeMistake(member);
    const tab = await visit(member.console + address("keys", { list: "deleted", prefix: "/shop/" }));
    await tab.sees(".found .count", ":");
    await tab.sees(".deletion h3", "120 keys in revisions");
    await tab.sees(".deletion li", KEYS[0]);
    await tab.photograph("deleted-prefix");
    await tab.fill("#search", "ORDERS/1119");
    await tab.press("Enter");
    await tab.sees(".found mark", "orders/1119");
    assert.equal((await tab.texts(".found .entry")).length, 1);
    await paste(programs, tab, ".deletion");
    for (const key of [KEYS[0], KEYS.at(-1)]) assert.equal(await member.read(key), `value of ${key}`);
    await member.child.stop();
  },

  async "undo: a deleted key opens on its last value"({ programs, visit }) {
    const member = await Member.start(programs.quorate);
    const key = `/app/${MARKUP}`;
    await member.put(key, "last value");
    await member.call("kv/deleterange", { key: base64(key) });
    const tab = await visit(member.console + address("keys", { list: "deleted", key }));
    await tab.sees(".code", "last value");
    await tab.sees(".contents .notice", "Deleted in revision");
    await tab.sees(".versions .second", "a client at 127.0.0.1:");
    assert.deepEqual(await tab.clipped(".versions .second"), []);
    await tab.photograph("deleted-key");
    await paste(programs, tab, ".contents");
    assert.equal(await member.read(key), "last value");
    await member.child.stop();
  },

  async "undo: a shadow leads from its first view to a command for its source"({ programs, visit }) {
    const source = await Member.start(programs.quorate);
    const shadow = await Member.start(programs.quorate, [`--shadow-of=${source.url}`, "--shadow-compare-interval=500ms"]);
    await makeMistake(source);
    const tab = await visit(shadow.console + address("day"));
    await tab.until("the whole event", () => {
      document.querySelector(".page-head button")?.click();
      return document.body.innerText.includes("deleted 120 keys");
    });
    await tab.click("nav a", "Cluster");
    await tab.sees(".stat", "ShadowFollowing");
    await tab.sees(".stat", "HashesEqual");
    await tab.sees(".stat", "0 revisions behind");
    await tab.sees(".notice", "deleted 120 keys");
    await tab.photograph("shadow");
    await tab.click("a", "See how to undo it");
    await tab.sees(".prefixes li", `40/shop/users${MARKUP}/*`);
    await tab.sees("td .command", `--endpoints '${source.url}'`);
    await tab.photograph("event");
    await paste(programs, tab, "td");
    assert.equal(await source.read(KEYS[7]), `value of ${KEYS[7]}`);
    await Promise.all([source.child.stop(), shadow.child.stop()]);
  },

  async "undo: a command is offered only if it works, and names the user"({ programs, visit }) {
    const member = await Member.start(programs.quorate, ["--bcrypt-cost=4"]);
    const remove = (key) => member.call("kv/deleterange", { key: base64(key) });
    for (const key of ["/old/key", "/new/key"]) await member.put(key, "value");
    await member.call("kv/compaction", { revision: (await remove("/old/key")).header.revision });
    const { ID } = await member.call("lease/grant", { TTL: 600 });
    await member.put("/new/lock", "holder", ID);
    await member.call("lease/revoke", { ID });
    await remove("/new/key");
    await member.addUser("root", PASSWORD);
    await member.call("auth/enable", {});
    const tab = await visit(member.console + address("keys", { list: "deleted" }));
    await logIn(tab, "root");
    await tab.sees(".deletion", "No command is offered");
    const commands = await tab.texts(".deletion .command code");
    assert.equal(commands.length, 1);
    assert.match(commands[0], /^quoratectl undo --exact '\/new\/key' .* --user 'root'$/);
    await tab.click(".found .entry", "/new/lock");
    await tab.sees(".contents .notice", "Deleted in revision");
    assert.deepEqual(await tab.texts(".command"), []);
    await member.child.stop();
  },

  async "undo: an open page follows a deletion and its undo, and copies without a clipboard"({ programs, visit }) {
    const member = await Member.start(programs.quorate);
    await member.put("/first", "");
    const [tab, tree] = await Promise.all(["cluster", "keys"].map((view) => visit(member.console + address(view))));
    await Promise.all([tab.sees(".stat"), tree.sees("[role=treeitem]", "first"), tree.sees("footer", "Up to revision")]);
    await makeMistake(member);
    await tab.sees(".notice", "deleted 120 keys");
    await tab.click("a", "See how to undo it");
    await tab.sees("td .command");
    // A page without TLS has no clipboard, except at a loopback address.
    await tab.run(() => {
      delete Navigator.prototype.clipboard;
      document.querySelector("td .command button").focus();
    });
    await tab.press("Enter");
    await tab.sees("td .command button", "Copied");
    await paste(programs, tab, "td");
    await tab.click("nav a", "Cluster");
    await tab.sees(".notice a", "See the event");
    await tree.sees("[role=treeitem]", "shop/");
    await member.call("kv/deleterange", { key: base64("/first") });
    await tree.until("the end of the key", () => !document.querySelector("[role=tree]").textContent.includes("first"));
    await member.child.stop();
  },

  async "editor: JSON that is too long with its indentation is shown as it is"({ programs, visit }) {
    const member = await Member.start(programs.quorate, ["--console-edits"]);
    await member.put("/app/list", JSON.stringify(Array.from({ length: 5200 }, (_, id) => ({ id, a: "x".repeat(30), b: 1, c: "y".repeat(30) }))));
    const tab = await visit(member.console + address("keys", { key: "/app/list" }));
    await tab.sees(".code", '"id":5199');
    await tab.click("button", "Edit");
    await tab.sees("textarea");
    await member.child.stop();
  },

  async "editor: broken YAML gets a warning"({ programs, visit }) {
    const member = await Member.start(programs.quorate, ["--console-edits"]);
    await member.put("/app/settings", "servers:\n  - a\n");
    const tab = await visit(member.console + address("keys", { key: "/app/settings" }));
    await tab.click("button", "Edit");
    await tab.fill("textarea", "servers:\n  - a\n - b: [\n");
    await tab.sees("dialog .notice", "This is not valid YAML.");
    await tab.photograph("broken-yaml");
    await tab.fill("textarea", "servers:\n  - a\n  - !Ref b\n");
    await tab.lacks("dialog .notice");
    await member.child.stop();
  },
};
