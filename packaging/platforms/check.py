#!/usr/bin/env python3
"""Runs the image that is laid out as etcd's the way that each platform does. Run it as `cargo xtask dist check`.

Usage: check.py DIST TOOLS [NAME,..]

TOOLS has etcd and etcdutl of etcd 3.7, kubeadm, kube-apiserver, kubectl, helm and docker-compose.
Everything runs in new namespaces for network, mounts and processes, so no other host can be reached.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import chart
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
    "chart": chart.check_growth_and_loss,
    "chart-values": chart.check_values,
    "chart-tls": chart.check_tls,
    "chart-backup": chart.check_backup,
    "chart-bitnami": chart.check_bitnami,
}
NEEDED = ["unshare", "setpriv", "ip", "skopeo", "umoci", "openssl"]


def run_in_namespaces() -> int:
    missing = [name for name in NEEDED if not shutil.which(name)]
    if missing or os.geteuid() != 0:
        sys.exit(f"this needs root, and the programs {', '.join(NEEDED)}")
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
    names = sys.argv[3].split(",") if len(sys.argv) == 4 else list(CHECKS)
    if not set(names) <= set(CHECKS):
        sys.exit(f"the checks are {', '.join(CHECKS)}")
    if os.getpid() != 1:
        return run_in_namespaces()
    dist, tools = (Path(arg).resolve() for arg in sys.argv[1:3])
    machine = Machine(Path(os.environ["WORK"]), dist, tools)
    for name in names:
        begun = time.monotonic()
        CHECKS[name](machine)
        machine.stop_all()
        print(f"check: {name} passed in {time.monotonic() - begun:.0f} s", flush=True)
    print(f"check: passed {len(names)} of {len(CHECKS)}: {', '.join(names)}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
