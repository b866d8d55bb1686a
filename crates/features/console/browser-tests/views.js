// Every view, with markup in every name and value.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { LARGE_PREFIX, MANY, PREFIX, TEXT_KEY, USER } from "./data.js";
import { base64, field, MARKUP, MEMBER_NAME, Member, post, prefixEnd } from "./member.js";
import { until } from "./processes.js";

export const address = (view, query = {}) => `#/${view}?${new URLSearchParams(query)}`;

/** Repeats an action for as long as a check runs. */
async function during(action, check) {
  let isDone = false;
  const repeated = (async () => {
    while (!isDone) await Promise.all([action(), sleep(300)]);
  })();
  await Promise.all([repeated, check().finally(() => (isDone = true))]);
}

/** Returns a member's sample of so many minutes ago. */
const sample = (minute) => ({
  ...{ unix_ms: Date.now() - minute * 60_000, reads: 77, writes: minute % 60, bytes: 900, memory_bytes: 1, database_bytes: 1 },
  ...{ request_p99: 0.002, log_sync_p99: 0.001, round_trip_p99: 0.001, cpu: 0.01 },
});

export const tests = {
  async "cluster: members, doctor and charts"({ open, visit }) {
    const tab = await visit(open.console);
    await tab.sees("table[aria-label=Members] tr", `${MEMBER_NAME}Leader`);
    await tab.sees(".stat", "1 of 1 voter healthy");
    await tab.sees(".findings li");
    await tab.sees(".legend", MEMBER_NAME);
    await tab.sees(".legend b", "/s");
    await tab.point(".plot");
    await tab.sees(".chart header .muted", ":");
    assert.deepEqual(await tab.run(() => [document.cookie, localStorage.length]), ["", 0]);
  },

  async "cluster: the charts begin with the last minutes"({ open, visit }) {
    const tab = await visit(open.console + address("leases"));
    await tab.sees("table");
    const day = JSON.parse((await post(`${open.console}api/day`, {})).text);
    day.members[0].samples = [4, 3, 2, 1].map(sample);
    await tab.stub("day", 200, day);
    await tab.click("nav a", "Cluster");
    const startsAtLeft = () => [...document.querySelectorAll(".chart")].filter((chart) => {
      return [...chart.querySelectorAll(".line")].some((line) => /^M62,/.test(line.getAttribute("d")));
    }).length === 6;
    await tab.until("six charts that begin at their left edge", startsAtLeft);
    await tab.photograph("charts");
  },

  async "cluster: the live line counts the writes in a transaction"({ programs, visit }) {
    const member = await Member.start(programs.quorate, []);
    const tab = await visit(member.console);
    const success = Array.from({ length: 100 }, (_, number) => ({ request_put: { key: base64(`/many/${number}`) } }));
    // There are at most four transactions per second.
    const showsPuts = async () => (await tab.texts(".legend > *")).some((text) => /^writes\d{2,3}(\.\d)?\/s$/.test(text));
    await during(() => member.call("kv/txn", { success }), () => until("at least ten writes per second", showsPuts));
  },

  async "space: treemap and table"({ open, visit }) {
    const tab = await visit(open.console + address("space"));
    await tab.sees(".tile", MARKUP);
    await tab.sees("table a", LARGE_PREFIX);
    const historyShares = await tab.run(() => [...document.querySelectorAll(".tile i")].map((part) => Number.parseFloat(part.style.height)));
    assert.equal(historyShares.filter((share) => Math.abs(share - 50) < 1).length, 2, "two keys are half history");
    await tab.point(".tile");
    await tab.sees(".readout", LARGE_PREFIX);
    await tab.goTo(open.console + address("space", { prefix: PREFIX }));
    await tab.sees(".crumbs", MARKUP);
    await tab.click("table a", TEXT_KEY);
    await tab.sees(".code", `new${MARKUP}`);
    await tab.goTo(open.console + address("space", { prefix: `/none${MARKUP}` }));
    await tab.sees(".empty", "Nothing is stored here");
  },

  async "traffic: heat map, keys, clients and a watcher that lags"({ open, visit }) {
    const tab = await visit(open.console + address("traffic"));
    const watch = open.openStream("Watch/Watch", field(1, field(1, LARGE_PREFIX), field(2, prefixEnd(LARGE_PREFIX))));
    const work = () => Promise.all([open.scan(PREFIX), open.put(`${LARGE_PREFIX}watched`, MARKUP.repeat(25_000))]);
    await during(work, async () => {
      await tab.sees(".heat .name", PREFIX);
      await tab.sees("table[aria-label='Key or range']", `${PREFIX}*`);
      await tab.sees("table[aria-label=Client]", `agent${MARKUP}`);
      await tab.sees("table[aria-label='Slow watchers']", `agent${MARKUP}`);
      await tab.click(".choice a", "Prefixes");
      await tab.click(".choice a", "Scanned");
      await tab.click(".choice a", "6 hours");
      await tab.sees("table[aria-label=Prefix]", PREFIX);
      await tab.sees(".heat .name", PREFIX);
    }).finally(() => watch.destroy());
    assert.equal(await tab.run(() => location.hash), "#/traffic?keys=prefixes&by=scanned&span=hours");
  },

  async "slow calls: stacked bars"({ open, visit }) {
    await until("a slow call", async () => {
      // A client that takes its response late makes the call slow on any machine.
      const stream = open.openStream("KV/Range", Buffer.concat([field(1, LARGE_PREFIX), field(2, prefixEnd(LARGE_PREFIX))])).end();
      await sleep(200);
      await stream.toArray();
      return JSON.parse((await post(`${open.console}api/slow`, {})).text).calls.some((call) => call.keys === `${LARGE_PREFIX}*`);
    });
    const tab = await visit(open.console + address("slow", { order: "newest" }));
    await tab.sees("tbody tr", `${LARGE_PREFIX}*`);
    await tab.sees("tbody tr", `agent${MARKUP}`);
    await tab.sees("tbody tr", MEMBER_NAME);
    await tab.sees("tbody .stack i");
  },

  async "last day: events, charts and clients"({ open, visit }) {
    const tab = await visit(open.console + address("day"));
    await tab.sees("table[aria-label=Events]", `${MEMBER_NAME} started`);
    await tab.sees("table[aria-label='Top clients']", "127.0.0.1");
    const day = JSON.parse((await post(`${open.console}api/day`, {})).text);
    day.members[0].samples = Array.from({ length: 1440 }, (_, minute) => sample(minute));
    day.events.push({ unix_ms: 0, kind: MARKUP, text: MARKUP, command: MARKUP });
    await tab.stub("day", 200, day);
    await tab.click("button", "Refresh");
    await tab.sees(".legend", `${MEMBER_NAME}77/s`);
    await tab.sees("td .command", MARKUP);
  },

  async "keys: large versions are cut, and loaded one by one"({ programs, visit }) {
    const member = await Member.start(programs.quorate, []);
    for (const word of ["first", "second", "third"]) await member.put("/list", `${word}\n${"line\n".repeat(150_000)}`);
    const tab = await visit(member.console + address("keys", { key: "/list" }));
    await tab.sees(".code", "third");
    await tab.sees(".contents", "only the beginning is shown");
    await tab.click(".versions a", "created");
    await tab.sees(".code", "first");
  },

  async "keys: values and differences"({ open, visit }) {
    const tab = await visit(open.console + address("keys", { key: TEXT_KEY }));
    await tab.sees("[role=treeitem][aria-selected=true]", `text${MARKUP}`);
    await tab.sees(".code", `new${MARKUP}`);
    await tab.click(".choice a", "Difference");
    await tab.sees(".removed", `old${MARKUP}`);
    await tab.sees(".added", `new${MARKUP}`);
    await tab.click(".choice a", "Value");
    await tab.click(".versions a", "created");
    await tab.sees(".code", `old${MARKUP}`);
    await tab.click("[role=treeitem]", "json");
    await tab.sees(".field-name", "<x-markup>");
    await tab.click("[role=treeitem]", "binary\\xff");
    await tab.sees(".code", "00 3c 78");
    await tab.click("[role=treeitem]", "secret");
    await tab.sees(".code", "kind: Secret");
    await tab.sees(".code", "<x-markup>");
    const data = new RegExp(`hunter2|${base64("hunter2")}`);
    assert.doesNotMatch((await tab.texts("main"))[0], data);
    await tab.click("button", "Show it");
    await until("the data of the Secret", async () => data.test((await tab.texts(".code"))[0]));
  },

  async "keys: pages, search and live changes"({ open, visit }) {
    const tab = await visit(open.console + address("keys", { prefix: "/many/" }));
    await tab.sees(".pane footer", `${MANY} keys`);
    assert.ok((await tab.texts(".is-key")).length < MANY / 2, "the tree loads one page");
    await tab.click(".is-more", "Show more");
    await tab.sees(".is-key", `${MARKUP}1150`);
    await tab.fill("#search", `${MARKUP.toUpperCase()}1249`);
    await tab.press("Enter");
    await tab.sees(".found mark", `${MARKUP}1249`);
    await tab.sees(".pane footer", `1 found in all ${MANY} keys`);

    const key = `/live/${MARKUP}`;
    await tab.goTo(open.console + address("keys", { prefix: "/live/" }));
    await tab.sees(".empty", "No keys with this prefix");
    await during(() => open.put(key, "first"), () => tab.sees(".changes a", key));
    await tab.click(".changes a", key);
    await tab.sees(".code", "first");
    await open.put(key, `second${MARKUP}`);
    await tab.sees(".code", `second${MARKUP}`);
    await open.call("kv/deleterange", { key: base64(key) });
    await tab.sees(".contents", "Deleted");
  },

  async "keys: each old version has an address"({ open, visit }) {
    const [key, revisions] = [`/old/${MARKUP}`, []];
    for (let number = 0; number < 25; number++) revisions.push(await open.put(key, `value ${number}.`));
    const tab = await visit(open.console + address("keys", { key, revision: revisions[1] }));
    await tab.sees(".code", "value 1.");
    await tab.click(".versions a", "Newest versions");
    await tab.sees(".code", "value 24.");
    await tab.click(".versions a", "Older versions");
    await tab.sees(".code", "value 4.");
  },

  async "leases, users and backups"({ open, visit }) {
    const tab = await visit(open.console + address("leases"));
    await tab.sees("table[aria-label=Leases]", TEXT_KEY);
    await tab.click("nav a", "Users and roles");
    await tab.sees("table[aria-label=Users] tr", USER + USER);
    await tab.sees("table[aria-label=Roles] tr", `read, write${PREFIX}*`);
    await until("a backup", async () => JSON.parse((await post(`${open.console}api/backups`, {})).text).ranges.length > 0);
    await tab.click("nav a", "Backups");
    await tab.sees("table[aria-label=Ranges] td", " to ");
    await tab.goTo(open.console + address(MARKUP));
    await tab.sees(".empty", "Page not found");
  },

  async "empty states, and a member that ends"({ programs, visit }) {
    const member = await Member.start(programs.quorate);
    const tab = await visit(member.console);
    const states = { space: "Nothing is stored", keys: "no keys yet", leases: "No leases", users: "No users", backups: "no continuous backup" };
    for (const [view, text] of Object.entries(states)) {
      await tab.goTo(member.console + address(view));
      await tab.sees(".empty", text);
    }
    await tab.click("nav a", "Cluster");
    await tab.sees("table", "Leader");
    await member.child.stop();
    await tab.sees(".notice", "This data is out of date");
    await tab.click("nav a", "Space");
    await tab.sees(".failure", "The server is unreachable");
  },

  async "errors, findings and missing members are text too"({ open, visit }) {
    const tab = await visit(open.console + address("leases"));
    const cluster = JSON.parse((await post(`${open.console}api/cluster`, {})).text);
    const finding = { check: MARKUP, member: MARKUP, problem: `\`${MARKUP}\``, remedy: MARKUP, command: MARKUP };
    const verdict = { severity: "critical", text: MARKUP, remedy: MARKUP, command: MARKUP };
    cluster.doctor = { ...cluster.doctor, verdict, has_quorum: false, tolerated_failures: null, findings: [finding], notes: [MARKUP] };
    cluster.members.push({ ...cluster.members[0], id: "1", client_urls: [MARKUP], status: null, error: MARKUP });
    const cases = [
      ["cluster", 200, cluster, `No quorum`],
      ["space", 503, { error: MARKUP }, MARKUP],
      ["traffic", 501, { error: MARKUP }, "Requires Quorate"],
      ["slow", 200, { calls: [], missing: [MARKUP] }, `is missing. ${MARKUP}`],
      ["backups", 200, { url: MARKUP, bytes: 0, ranges: [], problems: [MARKUP] }, "Nothing can be restored"],
    ];
    await tab.sees("table");
    for (const [view, status, body, text] of cases) {
      await tab.stub(view, status, body);
      await tab.goTo(open.console + address(view));
      await tab.sees(`main[data-view=${view}]`, text);
    }
  },

  async "a hidden tab asks nothing"({ open, visit }) {
    const tab = await visit(open.console + address("keys", { prefix: "/hidden/" }));
    await tab.sees(".changes");
    const setHidden = (value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    };
    await tab.run(setHidden, true);
    await until("the end of the polling", async () => {
      const before = tab.requests.length;
      await sleep(2200);
      return tab.requests.length === before;
    });
    await open.put("/hidden/key", "");
    await tab.run(setHidden, false);
    await tab.sees(".changes a", "/hidden/key");
  },

  async "keyboard and themes"({ open, visit }) {
    const tab = await visit(open.console);
    await tab.sees("h1", "Cluster");
    for (const [at, title] of ["Cluster", "Space", "Traffic", "Slow requests", "Last day", "Keys", "Leases", "Users and roles", "Backups"].entries()) {
      await tab.press(String(at + 1));
      await tab.sees("h1", title);
      await tab.sees("nav [aria-current=page]", title);
    }
    await tab.goTo(open.console + address("keys", { prefix: "/" }));
    await tab.sees("[role=treeitem]", "app/");
    await tab.press("/");
    await tab.hasFocusOn("search");
    await tab.press("Tab");
    await tab.hasFocusOn("app/");
    await tab.press("ArrowRight");
    await tab.sees("[role=treeitem]", "json");
    await tab.press("ArrowDown", "ArrowDown", "ArrowDown");
    await tab.hasFocusOn("json");
    await tab.press("Enter");
    await tab.sees(".code", "<x-markup>");
    await tab.press("ArrowLeft");
    await tab.hasFocusOn(MARKUP);
    await tab.press("Home", "ArrowLeft");
    await tab.lacks("[aria-expanded=true]");
    await tab.press("/", "2");
    assert.deepEqual(await tab.run(() => [document.activeElement.value, document.title]), ["2", "Keys · Quorate"]);

    const background = () => tab.run(() => getComputedStyle(document.body).backgroundColor);
    const light = await background();
    await tab.send("Emulation.setEmulatedMedia", { features: [{ name: "prefers-color-scheme", value: "dark" }] });
    await until("the dark theme", async () => (await background()) !== light);
    await tab.click("button", "Theme");
    assert.equal(await background(), light);
    await tab.click("button", "Theme");
  },
};
