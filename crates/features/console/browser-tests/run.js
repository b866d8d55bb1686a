// Tests the console in a real browser, on members of its own.
//
// Usage: node run.js QUORATE QUORATECTL CHROMIUM [PART_OF_A_NAME]
//
// With CONSOLE_ASSETS=DIRECTORY the pages come from there instead of the programs, which saves a build after a change.
// With CONSOLE_SCREENSHOTS=DIRECTORY some tests leave pictures there.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { tests as access } from "./access.js";
import { Chromium } from "./chromium.js";
import { guardedMember, openMember } from "./data.js";
import { tests as outages } from "./outages.js";
import { PATIENCE_MS } from "./processes.js";
import { Tab } from "./tab.js";
import { tests as undo } from "./undo.js";
import { tests as views } from "./views.js";

const [quorate, quoratectl, chromium, filter = ""] = process.argv.slice(2);
const tests = Object.entries({ ...views, ...access, ...undo, ...outages }).filter(([name]) => name.includes(filter));
if (!chromium || tests.length === 0) {
  console.error("usage: node run.js QUORATE QUORATECTL CHROMIUM [PART_OF_A_NAME]");
  process.exit(2);
}

const secondsSince = (start) => `${((performance.now() - start) / 1000).toFixed(1)} s`;
const limited = (work) => Promise.race([work, sleep(4 * PATIENCE_MS).then(() => assert.fail("it hangs"))]);

const browser = new Chromium(chromium);
const [open, guarded] = await limited(Promise.all([openMember(quorate), guardedMember(quorate), browser.send("Browser.getVersion")]));

/** Returns true if a test passes, and none of its pages has run markup, broken the policy, thrown, or asked another host. */
async function passes(name, test) {
  const [tabs, start] = [[], performance.now()];
  const visit = async (url, origin) => {
    const tab = await Tab.open(browser, origin);
    tabs.push(tab);
    await tab.goTo(url);
    return tab;
  };
  const context = { programs: { quorate, quoratectl }, open, guarded, visit: (url) => visit(url, new URL(url).origin), visitForeign: visit };
  const problems = () => tabs.flatMap((tab) => [...tab.problems]);
  try {
    await limited(test(context));
    assert.deepEqual(problems(), []);
    console.log(`ok      ${name} (${secondsSince(start)})`);
    return true;
  } catch (error) {
    const page = await limited(tabs.at(-1)?.run(() => `${location.href}\n${document.body.innerText.slice(0, 1500)}`)).catch(String);
    console.log(`FAILED  ${name}\n${[error.stack, ...problems(), page].join("\n").replace(/^/gm, "        ")}`);
    return false;
  } finally {
    await Promise.allSettled(tabs.map((tab) => tab.close()));
  }
}

let failures = 0;
for (const [name, test] of tests) failures += (await passes(name, test)) ? 0 : 1;
console.log(`console: ${tests.length - failures} of ${tests.length} tests pass (${secondsSince(0)})`);
process.exit(failures === 0 ? 0 : 1);
