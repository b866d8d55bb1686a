"""The members of compose.yaml, as the real Compose reads it: a start, and the loss of a volume."""

import json
from dataclasses import replace
from pathlib import Path

from containers import Container, Machine, wait_for
from network import run

FILE = Path(__file__).resolve().parent.parent / "compose.yaml"


def check(machine: Machine) -> None:
    services = json.loads(run(machine.tools / "docker-compose", "--file", FILE, "config", "--format=json"))["services"]
    containers = {}
    for name, service in services.items():
        assert (Path(service["build"]["context"]) / "Dockerfile").is_file()
        mounts = {volume["target"]: machine.folder(name) for volume in service["volumes"]}
        network = machine.network.add_host(name)
        containers[name] = Container(machine.image, machine.image.config["Cmd"], service["environment"], mounts, network=network)
    processes = {name: machine.start(name, container) for name, container in containers.items()}

    def execute(name: str, *command: str) -> str:
        return machine.run(replace(containers[name], command=list(command)))

    for name, service in services.items():
        wait_for(name, lambda: execute(name, *service["healthcheck"]["test"][1:]) is not None)
    execute("m1", "etcdctl", "put", "k", "v")
    processes["m1"].stop()
    containers["m1"].mounts["/var/lib/etcd"] = machine.folder("m1")
    machine.start("m1", containers["m1"])
    wait_for("the rejoin", lambda: execute("m1", "etcdctl", "get", "k") == "k\nv\n")
