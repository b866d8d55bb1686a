// Child processes, directories and ports, all of which end with the test run; and waiting.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

/** Longest wait for a condition. Only a failure takes that long. */
export const PATIENCE_MS = Number(process.env.CONSOLE_PATIENCE_MS ?? 45_000);

const root = mkdtempSync(join(tmpdir(), "quorate-console-"));
const children = [];

process.on("exit", () => {
  for (const child of children) child.stop();
  rmSync(root, { recursive: true, force: true, maxRetries: 10 });
});
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));

export const newDirectory = () => mkdtempSync(join(root, "d"));

/** Starts a program in a process group of its own. It gets `output`, `log`, `ended`, `hasEnded` and `stop`. */
export function start(path, args, extraPipes = 0) {
  const home = newDirectory();
  const env = { PATH: process.env.PATH, HOME: home, TMPDIR: home };
  const child = spawn(path, args, { env, detached: true, stdio: ["ignore", ...Array(2 + extraPipes).fill("pipe")] });
  Object.assign(child, { output: "", log: "", hasEnded: false });
  child.stdout.on("data", (chunk) => (child.output += chunk));
  child.stderr.on("data", (chunk) => (child.log = (child.log + chunk).slice(-4000)));
  child.ended = once(child, "exit")
    .catch((error) => (child.log += error.message))
    .then(() => (child.hasEnded = true));
  child.stop = () => {
    if (child.pid && child.exitCode === null && child.signalCode === null) process.kill(-child.pid, "SIGKILL");
    return child.ended;
  };
  children.push(child);
  return child;
}

export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

/** Repeats a probe until its result is truthy, and returns that. */
export async function until(what, probe) {
  const deadline = Date.now() + PATIENCE_MS;
  let cause;
  while (Date.now() < deadline) {
    try {
      const result = await probe();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
    await sleep(40);
  }
  throw new Error(`timed out waiting for ${what}${cause ? ` (${cause.message})` : ""}`);
}
