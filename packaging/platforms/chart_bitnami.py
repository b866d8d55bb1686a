"""Takes over releases of Bitnami's real charts, which are `charts/etcd-VERSION.tgz` among the tools."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kubelet import Kubelet
from kubernetes import DNS_CACHE_S
from load import Load
from release import Release


def bitnami(kubelet: Kubelet) -> None:
    charts = sorted(kubelet.machine.tools.glob("charts/etcd-*.tgz"))
    if not charts:
        print("check: SKIPPED Bitnami's charts: it needs charts/etcd-VERSION.tgz among the tools")
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda chart: take_over(kubelet, chart), charts))
    for chart in charts:
        if int(chart.stem.removeprefix("etcd-").split(".")[0]) < 11:
            refuse_hook(kubelet, chart)


def refuse_hook(kubelet: Kubelet, chart: Path) -> None:
    release = Release(kubelet, "hook-" + chart.stem.replace(".", "-"), "baseline")
    release.helm(*release.upgrade_args(("replicaCount=3", "image.tag=missing"), chart))
    ended = release.try_helm(*release.upgrade_args(("--reset-values", "nameOverride=etcd")))
    assert "removeMemberOnContainerTermination=false" in ended.stderr, ended.stderr


def take_over(kubelet: Kubelet, chart: Path) -> None:
    release = Release(kubelet, "bitnami-" + chart.stem.removeprefix("etcd-").replace(".", "-"), "baseline")
    release.release, release.name = "store", "store-etcd"
    release.upgrade("replicaCount=3", "auth.rbac.rootPassword=secret", "auth.token.type=simple", "removeMemberOnContainerTermination=false", chart=chart)
    # The scripts of Bitnami's image would do this.
    for line in ("user add root:secret", "user grant-role root root", "auth enable"):
        release.machine.run(release.client(*line.split()))
    before = {member["ID"] for member in release.members()}
    values = ("--reset-values", "nameOverride=etcd", "auth.rbac.rootPassword=secret")
    assert "replicaCount=3" in release.refusal(*values, "replicaCount=5")
    time.sleep(DNS_CACHE_S)
    with Load(release) as load:
        release.upgrade(*values, "replicaCount=3")
    assert load.longest_pause_s < 10
    assert {member["ID"] for member in release.members()} == before
    assert all("quorate" in release.pod(number).main["image"] for number in range(3))
