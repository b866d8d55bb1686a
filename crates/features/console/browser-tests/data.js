// The members of the tests, and what they store. Every name and value has markup.
import { base64, field, MARKUP, Member } from "./member.js";
import { newDirectory } from "./processes.js";

export const PREFIX = `/app/${MARKUP}/`;
export const TEXT_KEY = `${PREFIX}text${MARKUP}`;
export const LARGE_PREFIX = `/large/${MARKUP}/`;
export const USER = `user${MARKUP}`;
export const PASSWORD = "a password";
export const MANY = 250;

const secret = Buffer.concat([
  Buffer.from("k8s\0"),
  field(1, field(1, "v1"), field(2, "Secret")),
  field(2, field(1, field(1, `name${MARKUP}`)), field(2, field(1, "password"), field(2, "hunter2"))),
]);

/** Starts a read-only console without a login. */
export async function openMember(path) {
  const member = await Member.start(path, [`--backup-url=file://${newDirectory()}`, "--bcrypt-cost=4"]);
  const lease = (await member.call("lease/grant", { TTL: 3600 })).ID;
  await member.put(TEXT_KEY, `same\nold${MARKUP}`);
  await member.put(TEXT_KEY, `same\nnew${MARKUP}`, lease);
  await member.put(`${PREFIX}json`, JSON.stringify({ [MARKUP]: "<x-markup>" }));
  await member.put(`${PREFIX}secret`, secret);
  await member.put(Buffer.concat([Buffer.from(`${PREFIX}binary`), Buffer.from([0xff])]), `\0<x-markup>`);
  for (let number = 0; number < 8; number++) await member.put(`${LARGE_PREFIX}${number % 6}${MARKUP}`, MARKUP.repeat(25_000));
  for (let first = 0; first < MANY; first += 50) {
    const put = (_, at) => ({ request_put: { key: base64(`/many/${MARKUP}${1000 + first + at}`), value: base64(MARKUP) } });
    await member.call("kv/txn", { success: Array.from({ length: 50 }, put) });
  }
  await member.addUser(USER, PASSWORD, PREFIX);
  return member;
}

/** Starts a console with a login, which allows edits. */
export async function guardedMember(path) {
  const member = await Member.start(path, ["--console-edits", "--bcrypt-cost=4"]);
  await member.put(TEXT_KEY, MARKUP);
  await member.put("/private/key", "private value");
  await member.addUser("root", PASSWORD);
  await member.addUser(USER, PASSWORD, PREFIX);
  await member.call("auth/enable", {});
  member.token = (await member.call("auth/authenticate", { name: "root", password: PASSWORD })).token;
  return member;
}
