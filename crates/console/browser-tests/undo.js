// The ways from a deletion to the command that undoes it.
import assert from "node:assert/strict";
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

  async "editor: broken YAML gets a warning"({ programs, visit }) {
    const member = await Member.start(programs.quorate, ["--console-edits"]);
    await member.put("/app/settings", "servers:\n  - a\n");
    const tab = await visit(member.console + address("keys", { key: "/app/settings" }));
    await tab.click("button", "Edit");
    await tab.fill("textarea", "servers:\n  - a\n - b: [\n");
    await tab.sees("dialog .notice", "This is not valid YAML.");
    await tab.photograph("broken-yaml");
    await tab.fill("textarea", "servers:\n  - a\n  - b\n");
    await tab.lacks("dialog .notice");
    await member.child.stop();
  },
};
