"""Takes over releases of Bitnami's real charts, by our chart or by the image alone. They are `charts/etcd-VERSION.tgz` among the tools."""

import contextlib
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from containers import wait_for
from kubelet import Kubelet
from kubernetes import DNS_CACHE_S
from load import Load
from release import Release, RenderedRelease, tls_values

IMAGE = ("image.registry=localhost", "image.repository=quorate/bundled", "global.security.allowInsecureImages=true")
QUICK_PROBE = "readinessProbe.initialDelaySeconds=1,readinessProbe.periodSeconds=3"
OPEN = "auth.rbac.create=false"
ACCOUNT = "serviceAccount.name=named"
TLS = (*tls_values("client"), *tls_values("peer"))


def begin_with_etcd(release: Release, chart: Path, values: tuple[str, ...]) -> tuple[str, ...]:
    """Installs three members of etcd with a password. Charts before 11 have the hook that removes members. Returns all values."""
    release.secret = "login"
    release.kubectl("create", "secret", "generic", "login", "--from-literal=etcd-root-password=secret")
    release.pki = release.add_certificates() if values == TLS else None
    values += ("replicaCount=3", "auth.rbac.existingSecret=login")
    release.upgrade(*values, chart=chart)
    # The scripts of Bitnami's image would do this.
    for line in ("user add root:secret", "user grant-role root root", "auth enable"):
        release.ctl(*line.split())
    for member in release.members():
        (volume(release, int(member["name"][-1])) / "data/member_id").write_text(f"{member['ID']:x}\n")
    time.sleep(DNS_CACHE_S)
    return values


def volume(release: Release, number: int) -> Path:
    mounts = release.client(pod=number).mounts
    return mounts.get("/bitnami/etcd") or mounts["/var/lib/etcd"]


def replace_etcd(release: Release, *values: str, chart: Path | None = None) -> None:
    before, has_hook = {member["ID"] for member in release.members()}, "lifecycle" in release.pod(0).main
    with Load(release) as load:
        release.upgrade(*values, chart=chart)
    # A lost majority would last until the next pod has started, or has left the cache of DNS.
    assert load.longest_pause_s < 10
    # etcd refuses the hook's removal within five seconds after a peer has connected. That member keeps its id.
    assert ({member["ID"] for member in release.members()} != before) == has_hook
    assert all((volume(release, number) / "data/member/snap/quorate.db").is_file() for number in range(3))
    assert all(release.pod(number).starts == 1 for number in range(3))


def our_chart(release: Release, chart: Path, values: tuple[str, ...] = ()) -> None:
    values = ("--reset-values", "nameOverride=etcd", *begin_with_etcd(release, chart, values))
    is_rendered = isinstance(release, RenderedRelease)
    if chart.name.startswith("etcd-8"):
        if is_rendered:
            with contextlib.suppress(RuntimeError):
                release.change(*values)
            time.sleep(5)
            assert len(release.kubernetes.ready_addresses[release.namespace, release.name]) == 3
        else:
            assert "selectByComponent=false" in release.refusal(*values)
        values += ("selectByComponent=false",)
    if ACCOUNT in values:
        assert "serviceAccount.create" in release.refusal(*values)
        values += ("serviceAccount.create=true",)
    assert is_rendered or "nameOverride=etcd" in release.refusal(*values, "nameOverride=")
    assert is_rendered or "replicaCount=3" in release.refusal(*values, "replicaCount=5")
    replace_etcd(release, *values)


def orphaned(release: Release, chart: Path) -> None:
    """The template of the claims changes, so the StatefulSet is deleted first."""
    values = ("--reset-values", "nameOverride=etcd", *begin_with_etcd(release, chart, ("persistence.labels.backup=daily",))[1:])
    assert "--cascade=orphan" in release.refusal(*values, "selectByComponent=false")
    release.kubectl("delete", "statefulset", "--cascade=orphan", release.name)
    assert "selectByComponent=false" in release.refusal(*values)
    replace_etcd(release, *values, "selectByComponent=false")


def image_alone(release: Release, chart: Path, values: tuple[str, ...] = ()) -> None:
    begin_with_etcd(release, chart, values)
    replace_etcd(release, *IMAGE, chart=chart)


def sizes(release: Release, chart: Path) -> None:
    release.upgrade(*IMAGE, QUICK_PROBE, "replicaCount=3", chart=chart)
    release.ctl("put", "k", "v")
    release.delete_pods(0, with_volumes=True)
    release.settle()
    for count in (1, 2):
        release.upgrade(f"replicaCount={count}", chart=chart)
    release.expect("k", "v")


def outage(release: Release, chart: Path) -> None:
    """One probe serves for readiness and for liveness."""
    # The chart waits 150 s. The old addresses of deleted pods are silent, and stay in the cache of DNS for 30 s.
    liveness = "livenessProbe.initialDelaySeconds=45,livenessProbe.periodSeconds=5,livenessProbe.failureThreshold=9"
    release.upgrade(*IMAGE, QUICK_PROBE, liveness, OPEN, "replicaCount=3", chart=chart)
    release.ctl("put", "k", "v")
    names = {release.pod(number).name for number in (1, 2)}
    release.kubelet.held |= names
    release.delete_pods(1, 2)
    time.sleep(120)
    assert release.pod(0).starts == 1 and not release.pod(0).process.has_ended()
    release.kubelet.held -= names
    release.settle()
    release.expect("k", "v")


def kills(release: Release, chart: Path) -> None:
    release.upgrade(*IMAGE, QUICK_PROBE, OPEN, "replicaCount=3", chart=chart)
    for _ in range(20):
        with Load(release):
            time.sleep(2)
            release.kill_all()
            wait_for("three ready pods", lambda: len(release.ready_pods()) == 3, 60, 1)
            release.settle()


def run(name: str, case: Callable[[Release, Path], None], major: int, kubelet: Kubelet) -> None:
    chart = max(kubelet.machine.tools.glob(f"charts/etcd-{major}.*.tgz"), default=None)
    if not chart:
        print(f"check: SKIPPED {name}: it needs charts/etcd-{major}.MINOR.PATCH.tgz among the tools")
        return
    kind = RenderedRelease if name.endswith("-rendered") else Release
    release = kind(kubelet, name.removesuffix("-rendered"), "baseline")
    release.release, release.name, release.secret = "store", "store-etcd", "store-etcd"
    case(release, chart)


CASES: dict[str, Callable[[Kubelet], None]] = {
    f"chart-{name}": partial(run, name, case, major)
    for name, case, major in [
        ("bundled-kills", kills, 8),
        ("bundled-sizes", sizes, 12),
        ("bundled-outage", outage, 8),
        *((f"bundled-{major}", image_alone, major) for major in (8, 9, 12)),
        ("bundled-tls", partial(image_alone, values=TLS), 8),
        *((f"bitnami-{major}", our_chart, major) for major in (8, 9)),
        ("bitnami-12", partial(our_chart, values=(ACCOUNT,)), 12),
        *((f"bitnami-{major}-rendered", our_chart, major) for major in (8, 12)),
        ("bitnami-orphaned", orphaned, 8),
        ("bitnami-tls", partial(our_chart, values=TLS), 8),
    ]
}
