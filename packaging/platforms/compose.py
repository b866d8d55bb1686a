"""The members of compose.yaml, as the real Compose reads it: a start, a lost volume, and the steps of the README. And a service of Bitnami's image."""

import json
import os
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path

from containers import SCRIPT_FOLDER, Container, Machine, wait_for
from network import run

FILE = Path(__file__).resolve().parent.parent / "compose.yaml"
DOCKER = """#!/bin/bash -e
cd {folder}
start() {{ [ -e $1.pid ] || {{ sh $1 etcd &>>$1.log & echo $! >$1.pid; }}; }}
case $2 in
exec) exec sh "${{@:4}}" ;;
start) start $3 ;;
stop) for name in "${{@:3}}"; do kill -KILL $(<$name.pid); rm $name.pid; done ;;
up) for name in m1 m2 m3; do start $name; done; for name in m1 m2 m3; do sh $name {health_check} --command-timeout=60s; done ;;
esac
"""


def check(machine: Machine) -> None:
    services = json.loads(run(machine.tools / "docker-compose", "--file", FILE, "config", "--format=json"))["services"]
    containers = {}
    for name, service in services.items():
        assert (Path(service["build"]["context"]) / "Dockerfile").is_file()
        mounts = {volume["target"]: machine.folder(name) for volume in service["volumes"]}
        mounts |= {path: machine.folder(name) for path in service["tmpfs"]}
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
    wait_for("the promotion", lambda: execute("m1", "etcdctl", "member", "list").count("false") == 3)
    machine.stop_all()
    folder = stand_in_for_docker(machine, containers, services["m1"]["healthcheck"]["test"][1:])
    steps = f"docker compose up --wait && {FILE.with_name('check-compose.sh')} && docker compose stop m1 m2 m3"
    run("env", f"PATH={folder}:{os.environ['PATH']}", "sh", "-c", steps)


def stand_in_for_docker(machine: Machine, containers: dict[str, Container], health_check: list[str]) -> Path:
    """Returns a folder with a script `docker`, which has the commands that check-compose.sh uses."""
    folder = machine.folder("docker")
    for name, container in containers.items():
        *command, script = machine.command_of(replace(container, command=[]))
        (folder / name).write_text("exec " + shlex.join([*command, script + ' "$@"', "-"]) + ' "$@"')
    (folder / "docker").write_text(DOCKER.format(folder=folder, health_check=shlex.join(health_check)))
    (folder / "docker").chmod(0o755)
    return folder


def check_bundled(machine: Machine) -> None:
    """The volume of etcd goes to the image for Bitnami's charts, and back."""
    image, mounts = machine.bundled, {"/bitnami/etcd": machine.folder("volume", 1001)}
    etcd = Container(machine.etcd, ["etcd", "--data-dir=/bitnami/etcd/data"], mounts=mounts, user=1001)
    service = Container(image, image.config["Entrypoint"] + image.config["Cmd"], mounts=mounts)

    def serve(container: Container, line: str) -> str:
        process = machine.start("bundled", container)
        wait_for("the probe", lambda: machine.run(replace(service, command=[f"{SCRIPT_FOLDER}/healthcheck.sh"])) == "")
        ended = subprocess.run(machine.command_of(Container(machine.image, ["etcdctl", *line.split()])), capture_output=True, text=True)
        process.stop()
        return ended.stdout + ended.stderr

    assert serve(etcd, "put k v") == "OK\n"
    assert "ALLOW_NONE_AUTHENTICATION" in machine.refusal(service)
    is_open = {"ALLOW_NONE_AUTHENTICATION": "yes"}
    assert "continuous backup" in machine.refusal(replace(service, env=is_open | {"ETCD_DISASTER_RECOVERY": "yes"}))
    assert (mounts["/bitnami/etcd"] / "data/member/snap/db").is_file()
    assert serve(replace(service, env=is_open | {"ETCD_DATA_DIR": "/etcd_data"}), "get k") == "k\nv\n"
    assert "user name is empty" in serve(replace(service, env={"ETCD_ROOT_PASSWORD": "secret"}), "get k")
    machine.run(replace(service, command=[*image.config["Entrypoint"], "quoratectl", "data", "to-etcd", "/bitnami/etcd/data"]))
    assert serve(etcd, "--user=root:secret get k") == "k\nv\n"
