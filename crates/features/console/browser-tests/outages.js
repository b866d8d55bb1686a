// The first screen in an outage.
import assert from "node:assert/strict";
import { logIn } from "./access.js";
import { PASSWORD } from "./data.js";
import { Member } from "./member.js";
import { until } from "./processes.js";
import { address } from "./views.js";

async function requireLogin(member) {
  await member.addUser("root", PASSWORD);
  await member.call("auth/enable", {});
}

export const tests = {
  async "outage: the login page says that there is no quorum"({ programs, visit }) {
    const [member, other] = await Member.cluster(programs.quorate, 2);
    await requireLogin(member);
    other.child.kill("SIGKILL");
    const tab = await visit(member.console);
    await tab.sees("h1", "Log in");
    await tab.sees(".verdict", "the cluster has no leader");
    await tab.photograph("no-quorum");
    member.child.kill("SIGKILL");
  },

  async "outage: a member that is cut off says how old its keys are, until it is back"({ programs, visit }) {
    const [member, ...others] = await Member.cluster(programs.quorate, 3);
    const revision = await member.put("/app/config", "old");
    const tab = await visit(member.console);
    for (const { child } of others) child.kill("SIGSTOP");
    await tab.sees(".verdict", `either it is partitioned or a majority of members are down. Its data is at revision ${revision}`);
    await tab.sees(".stat .value", "Leader unreachable");
    assert.deepEqual(await tab.clipped(".stat .value"), []);
    await tab.photograph("cut-off");
    for (const { child } of others) child.kill("SIGCONT");
    await until("the end of the banner", async () => (await tab.texts(".verdict")).length === 0);
    for (const { child } of [member, ...others]) child.kill("SIGKILL");
  },

  async "outage: each view says that it is out of date, and recovers"({ programs, visit }) {
    const member = await Member.start(programs.quorate);
    await member.put("/app/config", "old");
    const views = { cluster: ".stat", space: ".stat", users: ".stat", keys: "[role=treeitem]" };
    const tabs = await Promise.all(Object.keys(views).map((view) => visit(member.console + address(view))));
    const seeAll = () => Promise.all(Object.values(views).map((selector, at) => tabs[at].sees(selector)));
    await seeAll();
    await member.child.stop();
    for (const tab of tabs) await tab.sees(".notice", "This data is out of date");
    await tabs[0].sees(".stat .value", "Unknown");
    for (const tab of tabs.slice(1)) await tab.click("button", "Refresh");
    await tabs[3].sees(".failure", "Failed to load");
    const child = member.startAgain();
    for (const tab of tabs) await tab.lacks(".notice.bad, .failure");
    await seeAll();
    await child.stop();
  },

  async "outage: a full database leads to du"({ programs, visit }) {
    const member = await Member.start(programs.quorate, ["--quota-backend-bytes=2000000"]);
    let count = 0;
    const isRefused = (error) => error.message.includes("database space exceeded");
    await until("a full database", () => member.put(`/big/${count++}`, "x".repeat(400_000)).then(() => false, isRefused));
    const tab = await visit(member.console);
    await tab.sees(".verdict", "Writes are refused: the database is full");
    await tab.sees(".verdict .command", "quoratectl du");
    await tab.sees(".stat .value.bad", "Failing");
    await tab.photograph("full");
    member.child.kill("SIGKILL");
  },

  async "outage: an expired login says so, and goes on in the same view"({ programs, visit }) {
    const member = await Member.start(programs.quorate, ["--bcrypt-cost=4"]);
    await requireLogin(member);
    const tab = await visit(member.console + address("traffic"));
    await logIn(tab, "root");
    await tab.sees("h1", "Traffic");
    member.token = (await member.call("auth/authenticate", { name: "root", password: PASSWORD })).token;
    await member.call("auth/user/changepw", { name: "root", password: "next" });
    await tab.sees("[role=status]", "Your session has expired");
    await tab.photograph("expired");
    await logIn(tab, "root", "next");
    await tab.sees("h1", "Traffic");
    member.child.kill("SIGKILL");
  },
};
