"""Stands in for the kubelets: runs the pods that the scheduler has placed, restarts and probes them, and reports their status.

An image other than Quorate's stands for Bitnami's: it runs plain etcd with the pod's variables, and none of its scripts. Its stop hook
removes the member, and its probe is that of Quorate's image.
"""

import base64
import re
import signal
import subprocess
import threading
import time
from dataclasses import replace
from pathlib import Path

from containers import Container, Image, Process, responds
from kubernetes import Kubernetes, Object, in_background

# Pauses before the restarts of a container, as the kubelet has them.
BACKOFF_S = [1, 10, 20, 40, 80, 160, 300]


class CannotStart(Exception):
    """An image, a secret or a config map is missing, or the check holds the pod."""


class Probe:
    """The outcome of a probe so far."""

    def __init__(self, spec: Object, is_passing: bool, delay_s: float):
        self.spec, self.is_passing, self.failures = spec, is_passing, 0
        self.due = time.monotonic() + max(1, delay_s)

    def record(self, has_passed: bool) -> None:
        self.due += self.spec["periodSeconds"]
        self.failures = 0 if has_passed else self.failures + 1
        self.is_passing = has_passed or (self.is_passing and self.failures < self.spec["failureThreshold"])


def client_flags(env: dict[str, str]) -> list[str]:
    """Returns the flags with which a client in a pod uses the certificates of its member."""
    variables = {"cacert": "ETCD_TRUSTED_CA_FILE", "cert": "ETCD_CERT_FILE", "key": "ETCD_KEY_FILE"}
    return [f"--{flag}={env[name]}" for flag, name in variables.items() if name in env]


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
        self.is_etcd = "quorate" not in self.main["image"]
        self.network = self.machine.network.add_host(self.metadata["uid"])
        self.address = self.machine.network.addresses[self.metadata["uid"]]
        self.folder = self.machine.folder(self.name)
        self.is_deleted = threading.Event()
        self.process: Process | None = None
        self.starts = 0
        self.mounted: set[Path] = set()
        self.reported: object = None

    def run(self) -> None:
        is_done = all(self.run_to_success(one) for one in self.spec.get("initContainers", [])) and self.run_to_success(self.main)
        if is_done:
            self.report("Succeeded", {"terminated": {"exitCode": 0}})
        self.is_deleted.wait()
        self.terminate()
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
        def probe(kind: str, is_passing: bool) -> Probe | None:
            spec = container.get(kind)
            # The delays are meant for the scripts, which plain etcd does not run.
            return spec and Probe(spec, is_passing, 0 if self.is_etcd else spec.get("initialDelaySeconds", 0))

        readiness, liveness = probe("readinessProbe", False), None if self.is_etcd else probe("livenessProbe", True)
        state = {"running": {"startedAt": now()}}
        while not process.has_ended() and not self.is_deleted.wait(0.25):
            for one in (readiness, liveness):
                if one and time.monotonic() >= one.due:
                    one.record(self.passes(one.spec))
            if liveness and not liveness.is_passing:
                self.terminate()
            elif container is self.main:
                self.report("Running", state, not readiness or readiness.is_passing)

    def passes(self, probe: Object) -> bool:
        if "exec" in probe:
            return self.execute(probe["exec"]["command"], probe["timeoutSeconds"])
        request, ports = probe["httpGet"], {port["name"]: port["containerPort"] for port in self.main["ports"]}
        try:
            return responds(f"http://{self.address}:{ports.get(request['port'], request['port'])}{request['path']}")
        except OSError:
            return False

    def execute(self, command: list[str], timeout_s: float) -> bool:
        """Runs a command beside the main container, in the image for Bitnami's charts."""
        try:
            container = replace(self.container(self.main), image=self.machine.bundled, command=command)
            return subprocess.run(self.machine.command_of(container), capture_output=True, timeout=timeout_s).returncode == 0
        except (CannotStart, subprocess.TimeoutExpired):
            return False

    def terminate(self) -> None:
        if not self.process or self.process.has_ended():
            return
        grace_s = self.spec["terminationGracePeriodSeconds"]
        if hook := self.main.get("lifecycle", {}).get("preStop"):
            self.execute(self.removal() if self.is_etcd else hook["exec"]["command"], grace_s)
        try:
            self.process.stop(patience_s=grace_s)
        except subprocess.TimeoutExpired:
            self.kill()

    def removal(self) -> list[str]:
        env = self.container(self.main).env
        login = [f"--user=root:{env['ETCD_ROOT_PASSWORD']}"] if "ETCD_ROOT_PASSWORD" in env else []
        own = f"--peer-urls={env['ETCD_INITIAL_ADVERTISE_PEER_URLS']}"
        return ["quoratectl", "member", "prune", own, "--dial-timeout=10s", *login, *client_flags(env)]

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
        image = self.image(container["image"])
        user = security.get("runAsUser", 1001 if self.is_etcd else int(image.config.get("User", 0)))
        volumes = {volume["name"]: volume for volume in self.spec.get("volumes", [])}
        mounts = {mount["mountPath"]: self.volume(volumes[mount["name"]], security) for mount in container.get("volumeMounts", [])}
        hosts = self.folder / "hosts"
        domain = f"{self.spec.get('subdomain')}.{self.metadata['namespace']}.svc.cluster.local"
        hosts.write_text(f"127.0.0.1 localhost\n{self.address} {self.metadata['name']}.{domain}\n")
        mounts["/etc/hosts"] = hosts
        command = container.get("command", image.config.get("Entrypoint", []))
        command = command + container.get("args", [] if "command" in container else image.config.get("Cmd", []))
        return Container(image, ["etcd"] if self.is_etcd else [expand(word) for word in command], env, mounts, user, self.network)

    def image(self, name: str) -> Image:
        if "quorate" in name:
            return self.machine.bundled if "bundled" in name else self.machine.image
        return self.machine.older_etcd.get(name.rsplit(":", 1)[-1][:3], self.machine.etcd)

    def value(self, source: Object) -> str:
        if "fieldRef" in source:
            fields = {"metadata.name": self.metadata["name"], "metadata.namespace": self.metadata["namespace"], "status.podIP": self.address}
            return fields[source["fieldRef"]["fieldPath"]]
        kind, reference = ("secrets", source["secretKeyRef"]) if "secretKeyRef" in source else ("configmaps", source["configMapKeyRef"])
        data = self.data(kind, reference["name"], reference.get("optional", False))
        if reference["key"] not in data and not reference.get("optional"):
            raise CannotStart(f"{reference}")
        return data.get(reference["key"], "")

    def data(self, kind: str, name: str, is_optional: bool = False) -> dict[str, str]:
        found = self.kubernetes.request(f"{self.namespace_path}/{kind}/{name}")
        if not found and not is_optional:
            raise CannotStart(f"{kind}/{name}")
        return {key: base64.b64decode(text).decode() if kind == "secrets" else text for key, text in found.get("data", {}).items()}

    def volume(self, volume: Object, security: Object) -> Path:
        """Returns the folder of a volume. Its first use by this pod applies fsGroup."""
        folder = self.folder / volume["name"]
        if "persistentVolumeClaim" in volume:
            claim = self.kubernetes.request(f"{self.namespace_path}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            if not claim:
                raise CannotStart(volume["name"])
            folder = self.machine.work / f"claim-{claim['metadata']['uid']}"
        folder.mkdir(exist_ok=True)
        group = security.get("fsGroup", 0)
        if folder not in self.mounted and (folder.stat().st_gid != group or security.get("fsGroupChangePolicy") != "OnRootMismatch"):
            subprocess.run(["sh", "-c", f"chgrp -R {group} {folder}; chmod -R g+rwX {folder}"], capture_output=True)
        self.mounted.add(folder)
        secrets = [source["secret"]["name"] for source in volume.get("projected", {}).get("sources", []) if "secret" in source]
        secrets += [volume["secret"]["secretName"]] if "secret" in volume else []
        if not any(folder.iterdir()):
            for name, text in (entry for secret in secrets for entry in self.data("secrets", secret, volume.get("secret", {}).get("optional", False)).items()):
                (folder / name).write_text(text)
        return folder
