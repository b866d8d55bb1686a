// Members on loopback, and their clients.
import { once } from "node:events";
import { request } from "node:http";
import { connect } from "node:http2";
import { freePorts, newDirectory, start, until } from "./processes.js";

/** Text that would end an attribute, make elements and run a script, if a page took it for markup. It is one segment of a key. */
export const MARKUP = `"'><x-markup><img src=x onerror=ran()>`;
/** `--initial-cluster` leaves no room for `=`. */
export const MEMBER_NAME = "<x-markup><script>ran()</script>";

export const base64 = (text) => Buffer.from(text).toString("base64");
export const prefixEnd = (prefix) => prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);

/** Encodes a short field of bytes in Protocol Buffers. */
export function field(number, ...parts) {
  const bytes = Buffer.concat(parts.map((part) => Buffer.from(part)));
  const length = bytes.length < 128 ? [bytes.length] : [0x80 | (bytes.length & 0x7f), bytes.length >> 7];
  return Buffer.concat([Buffer.from([(number << 3) | 2, ...length]), bytes]);
}

/** Posts JSON, with any header fields. */
export async function post(url, body, headers = {}) {
  const options = { method: "POST", agent: false, headers: { "content-type": "application/json", ...headers } };
  const [response] = await once(request(url, options).end(JSON.stringify(body)), "response");
  return { status: response.statusCode, headers: response.headers, text: Buffer.concat(await response.toArray()).toString() };
}

export class Member {
  token = "";

  /** Starts a cluster of one. It tries again if another program has taken a port in the meantime. */
  static async start(path, flags = [], tries = 3) {
    const [url, peer] = (await freePorts(2)).map((port) => `http://127.0.0.1:${port}`);
    const all = [
      `--name=${MEMBER_NAME}`,
      `--data-dir=${newDirectory()}`,
      `--listen-client-urls=${url}`,
      `--advertise-client-urls=${url}`,
      `--listen-peer-urls=${peer}`,
      `--initial-advertise-peer-urls=${peer}`,
      `--initial-cluster=${MEMBER_NAME}=${peer}`,
      ...flags,
    ];
    const child = start(path, all);
    const member = Object.assign(new Member(), { url, peer, child, startAgain: () => start(path, all), console: `${url}/console/` });
    await until("a member", () => child.hasEnded || member.call("kv/range", { key: base64("ready") }));
    if (!child.hasEnded) return member;
    if (tries > 1) return Member.start(path, flags, tries - 1);
    throw new Error(`the member has ended: ${child.log}`);
  }

  /** Starts a cluster of the members `m0`, `m1` and so on. */
  static async cluster(path, size) {
    const urls = (await freePorts(2 * size)).map((port) => `http://127.0.0.1:${port}`);
    const peers = urls.splice(size);
    const initial = peers.map((peer, at) => `m${at}=${peer}`).join(",");
    const members = urls.map((url, at) => {
      const flags = [`--name=m${at}`, `--data-dir=${newDirectory()}`, `--initial-cluster=${initial}`, "--bcrypt-cost=4"];
      flags.push(`--listen-client-urls=${url}`, `--advertise-client-urls=${url}`);
      flags.push(`--listen-peer-urls=${peers[at]}`, `--initial-advertise-peer-urls=${peers[at]}`);
      return Object.assign(new Member(), { url, child: start(path, flags), console: `${url}/console/` });
    });
    for (const member of members) await until("a member", () => member.call("kv/range", { key: base64("ready") }));
    return members;
  }

  /** Calls etcd's JSON gateway. */
  async call(method, body) {
    const { status, text } = await post(`${this.url}/v3/${method}`, body, this.token ? { authorization: this.token } : {});
    if (status !== 200) throw new Error(`${method}: ${text}`);
    return JSON.parse(text);
  }

  /** Returns the revision. */
  async put(key, value, lease) {
    return Number((await this.call("kv/put", { key: base64(key), value: base64(value), lease })).header.revision);
  }

  async read(key) {
    const { kvs } = await this.call("kv/range", { key: base64(key) });
    return kvs && Buffer.from(kvs[0].value ?? "", "base64").toString();
  }

  /** Adds a user with a role of the same name, which may read and write a prefix. */
  async addUser(name, password, prefix) {
    await this.call("auth/user/add", { name, password });
    await this.call("auth/role/add", { name });
    await this.call("auth/user/grant", { user: name, role: name });
    if (!prefix) return;
    await this.call("auth/role/grant", { name, perm: { permType: "READWRITE", key: base64(prefix), range_end: base64(prefixEnd(prefix)) } });
  }

  /** Sends one message by gRPC, on a new connection with markup as its user agent. Nothing reads the stream that is returned. */
  openStream(method, message) {
    const session = connect(this.url).on("error", () => {});
    const headers = { ":method": "POST", ":path": `/etcdserverpb.${method}`, "content-type": "application/grpc", te: "trailers" };
    const stream = session.request({ ...headers, "user-agent": `agent${MARKUP}`, ...(this.token && { token: this.token }) });
    const head = Buffer.alloc(5);
    head.writeUInt32BE(message.length, 1);
    stream.on("error", () => {}).on("close", () => session.destroy());
    stream.write(Buffer.concat([head, message]));
    return stream;
  }

  /** Reads a prefix by gRPC. */
  async scan(prefix) {
    await this.openStream("KV/Range", Buffer.concat([field(1, prefix), field(2, prefixEnd(prefix))])).end().toArray();
  }
}
