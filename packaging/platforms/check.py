#!/usr/bin/env python3
"""Runs the image that is laid out as etcd's the way that each platform does. Run it as `cargo xtask dist check`.

Usage: check.py DIST TOOLS [NAME,..]

DIST has a release. For the chart, it may have just `quorate` and `quoratectl`; then the chart is that of the repository.
TOOLS has etcd and etcdutl of etcd 3.7, kubeadm, kube-apiserver, kube-controller-manager, kube-scheduler, kubectl, helm and docker-compose.
It may have `3.5/etcd` and `3.6/etcd` for the pods of Bitnami's charts, and these charts in `charts`.
The name `chart` stands for all cases of the chart.
Everything runs in new namespaces for network, mounts and processes, so no other host can be reached.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import bitnami_values
import chart
import chart_values
import compose
import kubeadm
import programs
import single_member
from containers import Machine

CHECKS = {
    "programs": programs.check,
    "platforms": single_member.check,
    "kubeadm": kubeadm.check,
    "compose": compose.check,
    "compose-bundled": compose.check_bundled,
    "chart-values": chart_values.check,
    "chart-bitnami-values": bitnami_values.check,
}
NAMES = [*CHECKS, *chart.CASES]
NEEDED = ["unshare", "setpriv", "ip", "openssl"]


def run_in_namespaces() -> int:
    needed = NEEDED + ([] if Path(sys.argv[1], "quorate").is_file() else ["skopeo", "umoci"])
    if not all(map(shutil.which, needed)) or os.geteuid() != 0:
        sys.exit(f"this needs root, and the programs {', '.join(needed)}")
    work = tempfile.mkdtemp(prefix="quorate-platforms-")
    unshare = "unshare --net --mount --pid --fork --kill-child --mount-proc".split()
    command = [*unshare, sys.executable, "-B", *sys.argv]
    status = subprocess.call(command, env={**os.environ, "WORK": work})
    if status == 0:
        shutil.rmtree(work)
    else:
        print(f"FAILED; the logs are in {work}", file=sys.stderr)
    return status


def main() -> int:
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    names = sys.argv[3].split(",") if len(sys.argv) == 4 else NAMES
    if not set(names) <= {"chart", *NAMES}:
        sys.exit(f"the checks are chart, {', '.join(NAMES)}")
    names = [name for name in NAMES if name in names or name.split("-")[0] in names]
    if os.getpid() != 1:
        return run_in_namespaces()
    dist, tools = (Path(arg).resolve() for arg in sys.argv[1:3])
    machine = Machine(Path(os.environ["WORK"]), dist, tools)
    for name in filter(CHECKS.__contains__, names):
        begun = time.monotonic()
        CHECKS[name](machine)
        machine.stop_all()
        print(f"check: {name} passed in {time.monotonic() - begun:.0f} s", flush=True)
    if cases := [name for name in names if name in chart.CASES]:
        chart.check(machine, cases)
    print(f"check: passed {len(names)} of {len(NAMES)}: {', '.join(names)}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
