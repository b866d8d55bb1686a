"""A release in a real API server, whose pods and job run here in place of the controllers and the kubelet."""

import base64
import json
import re
import time
from dataclasses import dataclass, replace
from pathlib import Path

from containers import Container, Machine, Process, responds, wait_for
from kubeadm import ControlPlane
from single_member import Member

USER = 1001


@dataclass
class Pod:
    template: dict
    network: str
    process: Process | None = None


class Release:
    def __init__(self, machine: Machine, name: str):
        self.machine, self.name = machine, name
        self.plane = ControlPlane(machine)
        Member(machine, self.plane.platform()).start()
        self.plane.start_api_server()
        self.plane.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        self.pods: dict[int, Pod] = {}
        self.claims: dict[str, Path] = {}
        self.client_flags: list[str] = []

    def get(self, kind: str, name: str) -> dict:
        return json.loads(self.plane.kubectl("get", kind, name, "--ignore-not-found", "-o=json") or "{}")

    def secret(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(text).decode() for key, text in self.get("secret", name)["data"].items()}

    def host(self, number: int) -> str:
        return f"{self.name}-{number}.{self.name}-headless.default.svc.cluster.local"

    def claim(self, name: str) -> Path:
        if name not in self.claims:
            self.claims[name] = self.machine.folder(name, USER)
        return self.claims[name]

    def helm_command(self, *args: str) -> list:
        return [self.machine.tools / "helm", f"--kubeconfig={self.plane.config}", *args]

    def upgrade(self, *values: str) -> None:
        chart = next(self.machine.dist.glob("quorate-*.tgz"))
        args = ["upgrade", "--install", "--reset-then-reuse-values", self.name, chart, *(f"--set={one}" for one in values)]
        self.helm(*args)

    def helm(self, *args: str) -> None:
        """Runs Helm, and the jobs that it waits for."""
        helm = self.machine.spawn("helm", self.helm_command(*args))
        wait_for("helm", helm.has_ended, self.run_job)
        assert helm.outer.returncode == 0, helm.log.read_text()
        self.spec = self.get("statefulset", self.name)["spec"]

    def run_job(self) -> None:
        job = self.get("job", f"{self.name}-prune")
        if not job or job["status"].get("succeeded"):
            return
        container = self.container(job["spec"]["template"], "prune", None)
        outputs = []
        wait_for("the job", lambda: outputs.append(self.machine.run(container)) is None, self.restart_containers)
        # The removed members start again before their pods are deleted.
        end = time.monotonic() + (5 if outputs[0] else 0)
        wait_for("the restarts", lambda: time.monotonic() > end, self.restart_containers)
        now = time.strftime("%FT%TZ", time.gmtime())
        conditions = [{"type": kind, "status": "True"} for kind in ("SuccessCriteriaMet", "Complete")]
        status = {"status": {"succeeded": 1, "startTime": now, "completionTime": now, "conditions": conditions}}
        self.plane.kubectl("patch", "job", f"{self.name}-prune", "--subresource=status", "--type=merge", "-p", json.dumps(status))

    def container(self, template: dict, pod: str, network: str | None) -> Container:
        spec = template["spec"]
        (container,) = spec["containers"]
        assert container["image"] == f"localhost/quorate/etcd:{self.machine.tags[0]}"
        volumes = spec.get("volumes", []) + [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{pod}"}}]
        admitted = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod}, "spec": spec | {"volumes": volumes}}
        self.plane.kubectl("create", "--dry-run=server", "--validate=false", "--filename=-", stdin=json.dumps(admitted))
        env: dict[str, str] = {}
        for variable in container.get("env", []):
            env[variable["name"]] = self.value(variable, env, pod)
        by_name = {volume["name"]: volume for volume in volumes}
        mounts = {mount["mountPath"]: self.volume(by_name[mount["name"]]) for mount in container.get("volumeMounts", [])}
        command = container["command"] + container.get("args", [])
        return Container(self.machine.image, command, env, mounts, container["securityContext"]["runAsUser"], network)

    def value(self, variable: dict, env: dict[str, str], pod: str) -> str:
        match variable.get("valueFrom"):
            case {"secretKeyRef": {"name": name, "key": key}}:
                return self.secret(name)[key]
            case {"configMapKeyRef": {"name": name, "key": key}}:
                return self.get("configmap", name)["data"][key]
            case {"fieldRef": {"fieldPath": "metadata.name"}}:
                return pod
        return re.sub(r"\$\((\w+)\)", lambda found: env[found[1]], variable["value"])

    def volume(self, volume: dict) -> Path:
        if "secret" not in volume:
            return self.claim(volume["persistentVolumeClaim"]["claimName"])
        folder = self.machine.folder(volume["name"], USER)
        for name, text in self.secret(volume["secret"]["secretName"]).items():
            (folder / name).write_text(text)
        return folder

    def restart_containers(self) -> None:
        for number, pod in self.pods.items():
            if pod.process is None or pod.process.has_ended():
                name = f"{self.name}-{number}"
                pod.process = self.machine.start(name, self.container(pod.template, name, pod.network))

    def delete_pod(self, number: int) -> None:
        pod = self.pods.pop(number)
        pod.process.stop()
        self.machine.network.remove_host(self.host(number), pod.network)

    def create_pods(self) -> None:
        for number in set(range(self.spec["replicas"])) - set(self.pods):
            self.pods[number] = Pod(self.spec["template"], self.machine.network.add_host(self.host(number)))
        wait_for(f"{len(self.pods)} ready pods", self.are_ready, self.restart_containers)

    def are_ready(self) -> bool:
        (container,) = self.spec["template"]["spec"]["containers"]
        probe = container["readinessProbe"]["httpGet"]
        (port,) = [port["containerPort"] for port in container["ports"] if port["name"] == probe["port"]]
        addresses = self.machine.network.addresses
        return all(responds(f"http://{addresses[self.host(number)]}:{port}{probe['path']}") for number in self.pods)

    def roll_out(self) -> None:
        """Adapts the number of pods, replaces outdated ones in turn, and checks that they are exactly the voters."""
        for number in [number for number in self.pods if number >= self.spec["replicas"]]:
            self.delete_pod(number)
        self.create_pods()
        for number in sorted(self.pods, reverse=True):
            if self.pods[number].template != self.spec["template"]:
                self.delete_pod(number)
                self.create_pods()
        voters = sorted(member["name"] for member in self.members() if not member.get("isLearner"))
        assert voters == [f"{self.name}-{number}" for number in sorted(self.pods)], self.members()
        assert len(self.members()) == len(voters), self.members()

    def client(self, *args: str) -> Container:
        pod = self.pods[0]
        return replace(self.container(pod.template, f"{self.name}-0", pod.network), command=["quoratectl", *args])

    def ctl(self, *args: str) -> str:
        password = self.secret(self.name)["etcd-root-password"]
        return self.machine.run(self.client(*self.client_flags, f"--user=root:{password}", *args))

    def members(self) -> list[dict]:
        return json.loads(self.ctl("member", "list", "-w=json"))["members"]
