"""A client that puts five keys a second through the ready pods, and notes the pauses."""

import base64
import http.client
import json
import random
import ssl
import threading
import time

from kubernetes import Object, in_background
from release import Release


class Load:
    """At the end of its `with`, each acknowledged key must exist."""

    def __init__(self, release: Release):
        self.release, self.password = release, release.password()
        self.tls = release.pki and ssl.create_default_context(cafile=release.pki / "ca.crt")
        if self.tls:
            self.tls.check_hostname = False
            self.tls.load_cert_chain(release.pki / "tls.crt", release.pki / "tls.key")
        self.tokens: dict[str, str] = {}
        self.acknowledged: list[str] = []
        self.longest_pause_s = 0.0
        self.is_stopped = threading.Event()

    def __enter__(self) -> "Load":
        self.thread = in_background(self.run)
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self.is_stopped.set()
        self.thread.join()
        if error is None:
            lost = set(self.acknowledged) - set(self.release.ctl("get", "load/", "--prefix", "--keys-only").split())
            assert self.acknowledged and not lost, lost
            self.release.say(f"{len(self.acknowledged)} writes, none lost, longest pause {self.longest_pause_s:.1f} s")

    def run(self) -> None:
        last = time.monotonic()
        while not self.is_stopped.wait(0.2):
            key = f"load/{time.time()}"
            is_acknowledged = self.put(key)
            self.longest_pause_s = max(self.longest_pause_s, time.monotonic() - last)
            if is_acknowledged:
                self.acknowledged.append(key)
                last = time.monotonic()

    def put(self, key: str) -> bool:
        addresses = self.release.kubernetes.ready_addresses.get((self.release.namespace, self.release.name))
        if not addresses:
            return False
        address = random.choice(addresses)
        try:
            if self.password and address not in self.tokens:
                login = {"name": "root", "password": self.password}
                self.tokens[address] = self.post(address, "auth/authenticate", login, 20)["token"]
            self.post(address, "kv/put", {"key": base64.b64encode(key.encode()).decode()}, 1.5)
        except (OSError, http.client.HTTPException):
            return False
        return True

    def post(self, address: str, path: str, body: Object, timeout_s: float) -> Object:
        connection = http.client.HTTPConnection(address, 2379, timeout=timeout_s)
        if self.tls:
            connection = http.client.HTTPSConnection(address, 2379, timeout=timeout_s, context=self.tls)
        headers = {"Authorization": self.tokens[address]} if address in self.tokens else {}
        connection.request("POST", f"/v3/{path}", json.dumps(body), headers)
        with connection.getresponse() as response:
            if response.status == 401:
                self.tokens.pop(address, None)
            if response.status != 200:
                raise OSError(response.read())
            return json.load(response)
