"""Hosts in network namespaces on one bridge, and a name server for them."""

import itertools
import socket
import struct
import subprocess
import threading
import time

# These addresses (RFC 2544) exist only inside the namespaces of a check.
SUBNET = "198.18"
NAME_SERVER = f"{SUBNET}.0.1"
TYPE_A, TYPE_PTR = 1, 12


def run(*command: object, stdin: str | None = None) -> str:
    ended = subprocess.run([str(word) for word in command], input=stdin, capture_output=True, text=True)
    if ended.returncode != 0:
        raise RuntimeError(f"{command} ended with {ended.returncode}: {ended.stdout}{ended.stderr}")
    return ended.stdout


class Network:
    def __init__(self) -> None:
        self.addresses: dict[str, str] = {}
        self.numbers = itertools.count()
        # Time for which the name server repeats a response, also one that a name does not exist.
        self.cache_s = 0
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        # A bridge without an address of its own would change it with its ports.
        bridge = "link add br0 address 02:00:00:00:00:01 type bridge"
        for line in ("link set lo up", bridge, f"addr add {NAME_SERVER}/16 dev br0", "link set br0 up"):
            run("ip", *line.split())
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((NAME_SERVER, 53))
        threading.Thread(target=self.serve, args=[server], daemon=True).start()

    def add_host(self, name: str) -> str:
        """Gives a name a new address, as a new pod gets one. Returns its namespace."""
        number = next(self.numbers)
        namespace, address = f"host{number}", f"{SUBNET}.{1 + number // 250}.{1 + number % 250}"
        for line in (
            f"netns add {namespace}",
            f"link add {namespace} type veth peer name eth0 netns {namespace}",
            f"link set {namespace} master br0 up",
            f"-n {namespace} addr add {address}/16 dev eth0",
            f"-n {namespace} link set eth0 up",
            f"-n {namespace} link set lo up",
        ):
            run("ip", *line.split())
        self.addresses[name] = address
        return namespace

    def remove_host(self, name: str, namespace: str) -> None:
        del self.addresses[name]
        run("ip", "link", "delete", namespace)
        run("ip", "netns", "delete", namespace)

    def serve(self, server: socket.socket) -> None:
        cache: dict[bytes, tuple[float, bytes]] = {}
        while True:
            query, sender = server.recvfrom(4096)
            question = query[12 : query.index(0, 12) + 5]
            if question not in cache or time.monotonic() >= cache[question][0] + self.cache_s:
                cache[question] = time.monotonic(), self.response(query)
            server.sendto(query[:2] + cache[question][1][2:], sender)

    def response(self, query: bytes) -> bytes:
        """Source: RFC 1035 4.1."""
        labels, at = [], 12
        while query[at]:
            labels.append(query[at + 1 : at + 1 + query[at]].decode().lower())
            at += 1 + query[at]
        (kind,) = struct.unpack_from(">H", query, at + 1)
        known = dict(self.addresses)
        address = known.get(".".join(labels))
        names = [name for name, found in known.items() if labels == [*reversed(found.split(".")), "in-addr", "arpa"]]
        records = [socket.inet_aton(address)] if address and kind == TYPE_A else []
        if kind == TYPE_PTR:
            records = [b"".join(bytes([len(part)]) + part.encode() for part in f"{name}.".split(".")) for name in names]
        header = struct.pack(">5H", 0x8580 if address or names else 0x8583, 1, len(records), 0, 0)
        answers = [struct.pack(">3HIH", 0xC00C, kind, 1, 0, len(data)) + data for data in records]
        return query[:2] + header + query[12 : at + 5] + b"".join(answers)
