"""A real API server, controller manager and scheduler, with stand-ins for the provisioner of volumes and for DNS."""

import base64
import http.client
import json
import ssl
import threading
from collections.abc import Callable
from typing import Any

from containers import Machine, wait_for
from kubeadm import ControlPlane
from network import NAME_SERVER
from single_member import Member

Object = dict[str, Any]
DNS_CACHE_S = 30


def in_background(work: Callable[[], object]) -> threading.Thread:
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    return thread


def is_ready(pod: Object) -> bool:
    conditions = pod["status"].get("conditions", [])
    return "deletionTimestamp" not in pod["metadata"] and any((one["type"], one["status"]) == ("Ready", "True") for one in conditions)


class Kubernetes:
    def __init__(self, machine: Machine):
        self.machine, self.plane = machine, ControlPlane(machine)
        Member(machine, self.plane.platform()).start()
        self.plane.start_api_server()
        (user,) = json.loads(self.plane.kubectl("config", "view", "--raw", "-o=json"))["users"]
        identity = self.plane.folder / "identity.pem"
        identity.write_bytes(b"".join(base64.b64decode(user["user"][f"client-{part}-data"]) for part in ("certificate", "key")))
        self.tls = ssl.create_default_context(cafile=self.plane.pki / "ca.crt")
        self.tls.load_cert_chain(identity)
        flags = [f"--kubeconfig={self.plane.config}", "--secure-port=0", "--leader-elect=false"]
        controllers = ["--controllers=*,-node-lifecycle-controller", "--pvclaimbinder-sync-period=3s", "--kube-api-qps=200"]
        controllers.append(f"--flex-volume-plugin-dir={self.plane.folder}/plugins")
        machine.spawn("kube-controller-manager", [machine.tools / "kube-controller-manager", *flags, *controllers])
        machine.spawn("kube-scheduler", [machine.tools / "kube-scheduler", *flags])
        for number in range(5):
            self.add_node(f"node-{number}")
        machine.network.cache_s = DNS_CACHE_S
        self.names: dict[str, dict[str, str]] = {}
        # By the namespace and the name of a service.
        self.ready_addresses: dict[tuple[str, str], list[str]] = {}
        self.watch("/apis/discovery.k8s.io/v1/endpointslices", self.publish)
        self.watch("/api/v1/persistentvolumeclaims", self.provision)
        wait_for("the controllers", lambda: self.request("/api/v1/namespaces/default/serviceaccounts/default"))

    def open(self, path: str, method: str = "GET", body: object = None, timeout_s: float | None = 60) -> http.client.HTTPResponse:
        connection = http.client.HTTPSConnection(NAME_SERVER, 6443, context=self.tls, timeout=timeout_s)
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": kind})
        return connection.getresponse()

    def request(self, path: str, method: str = "GET", body: object = None) -> Object:
        """Returns an empty object if the one at `path` does not exist, or has been replaced."""
        with self.open(path, method, body) as response:
            result = json.load(response)
        if response.status in (404, 409):
            return {}
        if response.status >= 300:
            raise RuntimeError(f"{method} {path}: {result}")
        return result

    def watch(self, path: str, handle: Callable[[str, Object], object]) -> None:
        """Passes the type and the object of each event to `handle`, until the API server ends."""

        def follow() -> None:
            for line in self.open(f"{path}?watch=1&timeoutSeconds=86400", timeout_s=None):
                event = json.loads(line)
                handle(event["type"], event["object"])

        in_background(follow)

    def add_node(self, name: str, pool: str = "common") -> None:
        """Adds a node without a zone. One of another pool takes only the pods that tolerate it."""
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, "pool": pool}}
        spec = {} if pool == "common" else {"taints": [{"key": "pool", "effect": "NoSchedule"}]}
        status = {"allocatable": {"cpu": "8", "memory": "32Gi", "pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}]}
        status["allocatable"]["ephemeral-storage"] = "100Gi"
        self.request("/api/v1/nodes", "POST", {"metadata": metadata, "spec": spec, "status": status})

    def provision(self, event: str, claim: Object) -> None:
        if event != "ADDED":
            return
        metadata, wanted = claim["metadata"], claim["spec"]
        spec = {"capacity": wanted["resources"]["requests"], "accessModes": wanted["accessModes"], "hostPath": {"path": "/unused"}}
        spec["storageClassName"] = wanted.get("storageClassName", "")
        spec["claimRef"] = {key: metadata[key] for key in ("name", "namespace", "uid")}
        self.request("/api/v1/persistentvolumes", "POST", {"metadata": {"name": metadata["uid"]}, "spec": spec})

    def publish(self, event: str, endpoint_slice: Object) -> None:
        """Gives the ready endpoints their names. Without a proxy, the name of a service is that of its last endpoint."""
        metadata = endpoint_slice["metadata"]
        namespace, service = metadata["namespace"], metadata["labels"]["kubernetes.io/service-name"]
        endpoints = [] if event == "DELETED" else endpoint_slice.get("endpoints") or []
        ready = [endpoint for endpoint in endpoints if endpoint["conditions"].get("ready")]
        self.ready_addresses[namespace, service] = [endpoint["addresses"][0] for endpoint in ready]
        domain = f"{service}.{namespace}.svc.cluster.local"
        names = {f"{one['hostname']}.{domain}" if "hostname" in one else domain: one["addresses"][0] for one in ready}
        self.machine.network.addresses.update(names)
        for name in self.names.get(metadata["uid"], {}).keys() - names.keys():
            self.machine.network.addresses.pop(name, None)
        self.names[metadata["uid"]] = names
