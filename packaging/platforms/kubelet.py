"""Stands in for the kubelets: runs the pods that the scheduler has placed, restarts and probes them, and reports their status.

An image other than Quorate's stands for Bitnami's: it runs plain etcd with the pod's variables, and none of its scripts.
"""

import base64
import os
import re
import signal
import threading
import time
from pathlib import Path

from containers import Container, Process, responds
from kubernetes import Kubernetes, Object, in_background

# Pauses before the restarts of a container, as the kubelet has them.
BACKOFF_S = [1, 10, 20, 40, 80, 160, 300]


class CannotStart(Exception):
    """An image, a secret or a config map is missing, or the check holds the pod."""


def now() -> str:
    return time.strftime("%FT%TZ", time.gmtime())


class Kubelet:
    def __init__(self, kubernetes: Kubernetes):
        self.kubernetes, self.machine = kubernetes, kubernetes.machine
        # Both by NAMESPACE.NAME. A pod that is held starts no container.
        self.pods: dict[str, Pod] = {}
        self.held: set[str] = set()
        self.by_uid: dict[str, Pod] = {}
        kubernetes.watch("/api/v1/pods", self.observe)

    def observe(self, event: str, manifest: Object) -> None:
        metadata = manifest["metadata"]
        if metadata["uid"] not in self.by_uid and manifest["spec"].get("nodeName"):
            pod = Pod(self, manifest)
            self.by_uid[metadata["uid"]] = self.pods[pod.name] = pod
            in_background(pod.run)
        if metadata["uid"] in self.by_uid and (event == "DELETED" or "deletionTimestamp" in metadata):
            self.by_uid[metadata["uid"]].is_deleted.set()


class Pod:
    def __init__(self, kubelet: Kubelet, manifest: Object):
        self.kubelet, self.kubernetes, self.machine = kubelet, kubelet.kubernetes, kubelet.machine
        self.metadata, self.spec = manifest["metadata"], manifest["spec"]
        self.name = f"{self.metadata['namespace']}.{self.metadata['name']}"
        self.namespace_path = f"/api/v1/namespaces/{self.metadata['namespace']}"
        self.path = f"{self.namespace_path}/pods/{self.metadata['name']}"
        self.main = self.spec["containers"][0]
        self.network = self.machine.network.add_host(self.metadata["uid"])
        self.address = self.machine.network.addresses[self.metadata["uid"]]
        self.folder = self.machine.folder(self.name)
        self.is_deleted = threading.Event()
        self.process: Process | None = None
        self.starts = 0
        self.reported: object = None

    def run(self) -> None:
        is_done = all(self.run_to_success(one) for one in self.spec.get("initContainers", [])) and self.run_to_success(self.main)
        if is_done:
            self.report("Succeeded", {"terminated": {"exitCode": 0}})
        self.is_deleted.wait()
        if self.process:
            self.process.stop()
        self.machine.network.remove_host(self.metadata["uid"], self.network)
        if not is_done:
            self.report("Failed", {"terminated": {"exitCode": 143}})
        self.kubernetes.request(self.path, "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}})

    def run_to_success(self, container: Object) -> bool:
        """Restarts a container until it has done its job, or returns false when the pod is deleted."""
        pauses, pause_s = iter(BACKOFF_S), 1
        while not self.is_deleted.wait(pause_s):
            try:
                if self.name in self.kubelet.held or "missing" in container["image"]:
                    raise CannotStart(container["image"])
                self.process = self.machine.start(self.name, self.container(container))
            except CannotStart as error:
                self.report("Running" if self.starts else "Pending", {"waiting": {"reason": "CannotStart", "message": str(error)}})
                pause_s = 1
                continue
            self.starts += 1
            self.supervise(container, self.process)
            if self.process.outer.poll() == 0 and (container is not self.main or self.spec["restartPolicy"] != "Always"):
                return True
            self.report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
            pause_s = next(pauses, BACKOFF_S[-1])
        return False

    def supervise(self, container: Object, process: Process) -> None:
        probe, state = container.get("readinessProbe"), {"running": {"startedAt": now()}}
        failures, is_ready, due = 0, False, time.monotonic() + 1
        while not process.has_ended() and not self.is_deleted.wait(0.25):
            if probe and time.monotonic() >= due:
                due = time.monotonic() + probe["periodSeconds"]
                failures = 0 if self.passes(probe) else failures + 1
                is_ready = failures == 0 or (is_ready and failures < probe["failureThreshold"])
            if container is self.main:
                self.report("Running", state, is_ready or not probe)

    def passes(self, probe: Object) -> bool:
        request = probe.get("httpGet", {"path": "/health", "port": 2379})
        ports = {port["name"]: port["containerPort"] for port in self.main["ports"]}
        try:
            return responds(f"http://{self.address}:{ports.get(request['port'], request['port'])}{request['path']}")
        except OSError:
            return False

    def kill(self) -> None:
        assert self.process
        self.process.stop(signal.SIGKILL)

    def report(self, phase: str, state: Object, is_ready: bool = False) -> None:
        if self.reported == (phase, state, is_ready):
            return
        self.reported = (phase, state, is_ready)
        conditions = [{"type": kind, "status": str(is_ready), "lastTransitionTime": now()} for kind in ("Ready", "ContainersReady")]
        container = {"name": self.main["name"], "image": self.main["image"], "imageID": "", "ready": is_ready, "state": state}
        container["restartCount"] = max(0, self.starts - 1)
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": conditions}
        if self.kubernetes.request(self.path).get("metadata", {}).get("uid") == self.metadata["uid"]:
            self.kubernetes.request(f"{self.path}/status", "PATCH", {"status": status | {"containerStatuses": [container]}})

    def container(self, container: Object) -> Container:
        """Resolves the variables and volumes, as the kubelet does at each start of a container."""
        env: dict[str, str] = {}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda found: env.get(found[1], found[0]), text)

        for source in container.get("envFrom", []):
            kind, reference = ("secrets", source["secretRef"]) if "secretRef" in source else ("configmaps", source["configMapRef"])
            env |= self.data(kind, reference["name"])
        for variable in container.get("env", []):
            env[variable["name"]] = self.value(variable["valueFrom"]) if "valueFrom" in variable else expand(variable.get("value", ""))
        security = self.spec.get("securityContext", {}) | container.get("securityContext", {})
        user = security.get("runAsUser", 0)
        volumes = {volume["name"]: volume for volume in self.spec.get("volumes", [])}
        mounts = {mount["mountPath"]: self.volume(volumes[mount["name"]], user) for mount in container.get("volumeMounts", [])}
        hosts = self.folder / "hosts"
        domain = f"{self.spec.get('subdomain')}.{self.metadata['namespace']}.svc.cluster.local"
        hosts.write_text(f"127.0.0.1 localhost\n{self.address} {self.metadata['name']}.{domain}\n")
        mounts["/etc/hosts"] = hosts
        if "quorate" not in container["image"]:
            return Container(self.machine.etcd, ["etcd"], env, mounts, user, self.network)
        command = [expand(word) for word in container["command"] + container.get("args", [])]
        return Container(self.machine.image, command, env, mounts, user, self.network)

    def value(self, source: Object) -> str:
        if "fieldRef" in source:
            fields = {"metadata.name": self.metadata["name"], "metadata.namespace": self.metadata["namespace"], "status.podIP": self.address}
            return fields[source["fieldRef"]["fieldPath"]]
        kind, reference = ("secrets", source["secretKeyRef"]) if "secretKeyRef" in source else ("configmaps", source["configMapKeyRef"])
        data = self.data(kind, reference["name"])
        if reference["key"] not in data and not reference.get("optional"):
            raise CannotStart(f"{reference}")
        return data.get(reference["key"], "")

    def data(self, kind: str, name: str) -> dict[str, str]:
        found = self.kubernetes.request(f"{self.namespace_path}/{kind}/{name}")
        if not found:
            raise CannotStart(f"{kind}/{name}")
        return {key: base64.b64decode(text).decode() if kind == "secrets" else text for key, text in found["data"].items()}

    def volume(self, volume: Object, user: int) -> Path:
        """Returns the folder of a volume. It belongs to the user, in place of fsGroup."""
        folder = self.folder / volume["name"]
        if "persistentVolumeClaim" in volume:
            claim = self.kubernetes.request(f"{self.namespace_path}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            if not claim:
                raise CannotStart(volume["name"])
            folder = self.machine.work / f"claim-{claim['metadata']['uid']}"
        folder.mkdir(exist_ok=True)
        os.chown(folder, user, user)
        if "secret" in volume and not any(folder.iterdir()):
            for name, text in self.data("secrets", volume["secret"]["secretName"]).items():
                (folder / name).write_text(text)
        return folder
