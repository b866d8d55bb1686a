"""The cases of docs/helm.md."""

import subprocess
import time

from containers import Container, Machine, certificates, wait_for
from network import run
from stateful_set import USER, Pod, Release

# Values that are refused, with a part of the message.
REFUSED = {
    "disasterRecovery.enabled=true": "disasterRecovery",
    "startFromSnapshot.enabled=true": "startFromSnapshot",
    "auth.token.type=jwt": "token",
    "image.repository=bitnamilegacy/etcd": "image.repository",
    "global.storageClass=fast": "global.storageClass",
    "auth.rbac.create=false,auth.rbac.rootPassword=secret": "leaves the cluster open",
    "auth.rbac.create=false,auth.rbac.allowNoneAuthentication=false": "leaves the cluster open",
    "auth.client.enableAuthentication=true": "needs secureTransport",
    "auth.peer.secureTransport=true": "needs existingSecret",
    "backup.restore=true": "replicaCount=1",
    "replicaCount=0": "replicaCount",
}
MONITORING = "metrics.podMonitor.enabled=true,metrics.prometheusRule.enabled=true,metrics.dashboard.enabled=true"


def check_values(machine: Machine) -> None:
    chart, helm = next(machine.dist.glob("quorate-*.tgz")), machine.tools / "helm"
    run(helm, "lint", "--strict", chart)
    for values, message in REFUSED.items():
        ended = subprocess.run([helm, "template", chart, "--set", values], capture_output=True, text=True)
        assert ended.returncode != 0 and message in ended.stderr, (values, ended.stderr)
    issued = "auth.client.secureTransport=true,auth.peer.secureTransport=true,certManager.issuerRef.name=ca"
    text = run(helm, "template", chart, "--set", f"{MONITORING},{issued},persistence.enabled=false,alwaysPrune=true")
    for part in ("kind: Certificate", "kind: PodMonitor", "alert: QuorateBackupBehind", "quorate.json", "emptyDir", "kind: Job"):
        assert part in text, part


def check_growth_and_loss(machine: Machine) -> None:
    release = Release(machine, "quorate")
    release.upgrade()
    begun = time.monotonic()
    release.create_pods()
    print(f"check: three members are ready after {time.monotonic() - begun:.1f} s", flush=True)
    assert "user name is empty" in machine.refusal(release.client("get", "k"))
    release.ctl("put", "k", "v")
    first = release.pods[0].process
    # The second growth finds the volumes of removed members.
    for count in (5, 3, 5):
        release.upgrade(f"replicaCount={count}")
        release.roll_out()
    release.helm("rollback", "quorate")
    release.roll_out()
    assert len(release.pods) == 3
    assert release.pods[0].process is first
    release.delete_pod(0)
    del release.claims["data-quorate-0"]
    release.roll_out()
    release.upgrade("logLevel=warn")
    release.roll_out()
    assert release.ctl("get", "k") == "k\nv\n"


def check_tls(machine: Machine) -> None:
    release = Release(machine, "quorate")
    folder = certificates(machine.folder("pki"), ["*.quorate-headless.default.svc.cluster.local"])
    release.plane.kubectl("create", "secret", "generic", "tls", *(f"--from-file={folder}/{name}" for name in ("ca.crt", "tls.crt", "tls.key")))
    values = "secureTransport=true enableAuthentication=true existingSecret=tls certFilename=tls.crt certKeyFilename=tls.key".split()
    release.client_flags = ["--cacert=/tls/client/ca.crt", "--cert=/tls/client/tls.crt", "--key=/tls/client/tls.key"]
    release.upgrade(*(f"auth.{side}.{value}" for side in ("client", "peer") for value in values))
    release.roll_out()
    release.ctl("put", "k", "v")
    machine.refusal(release.client("--cacert=/tls/client/ca.crt", "member", "list"))
    for count in (1, 2):
        release.upgrade(f"replicaCount={count}")
        release.roll_out()
    assert release.ctl("get", "k") == "k\nv\n"


def check_backup(machine: Machine) -> None:
    release = Release(machine, "quorate")
    release.upgrade("backup.url=file:///backup", "backup.existingClaim=archive")
    release.roll_out()
    release.ctl("put", "k", "v")
    # Three intervals of the backup.
    time.sleep(15)
    run(*release.helm_command("uninstall", "quorate"))
    for number in range(3):
        release.delete_pod(number)
        del release.claims[f"data-quorate-{number}"]
    release.upgrade("backup.url=file:///backup", "backup.existingClaim=archive", "backup.restore=true", "replicaCount=1")
    release.roll_out()
    release.upgrade("backup.restore=false")
    release.roll_out()
    release.upgrade("replicaCount=3")
    release.roll_out()
    assert release.ctl("get", "k") == "k\nv\n"


def check_bitnami(machine: Machine) -> None:
    """Members of etcd with the names, user and paths of Bitnami's chart are replaced one at a time."""
    release = Release(machine, "store-etcd")
    release.plane.kubectl("create", "secret", "generic", "store-etcd", "--from-literal=etcd-root-password=secret")
    cluster = ",".join(f"store-etcd-{number}=http://{release.host(number)}:2380" for number in range(3))
    for number in range(3):
        name, host = f"store-etcd-{number}", release.host(number)
        command = ["etcd", f"--name={name}", "--data-dir=/bitnami/etcd/data", f"--initial-cluster={cluster}"]
        command += ["--listen-client-urls=http://0.0.0.0:2379", f"--advertise-client-urls=http://{host}:2379"]
        command += ["--listen-peer-urls=http://0.0.0.0:2380", f"--initial-advertise-peer-urls=http://{host}:2380"]
        command += ["--initial-cluster-token=etcd-cluster-k8s", "--listen-metrics-urls=http://0.0.0.0:2381"]
        network = machine.network.add_host(host)
        container = Container(machine.etcd, command, {}, {"/bitnami/etcd": release.claim(f"data-{name}")}, USER, network)
        release.pods[number] = Pod({}, network, machine.start(name, container))

    def ctl(line: str) -> str:
        return machine.run(Container(machine.image, ["etcdctl", f"--endpoints={release.host(0)}:2379", *line.split()]))

    wait_for("etcd", lambda: ctl("put k v"))
    for line in ("user add root:secret", "auth enable"):
        ctl(line)
    (release.claim("data-store-etcd-0") / "data/member_id").write_text("1")
    before = ctl("--user=root:secret member list")
    release.upgrade("nameOverride=etcd", "auth.rbac.existingSecret=store-etcd")
    release.roll_out()
    assert release.ctl("get", "k") == "k\nv\n"
    assert release.ctl("member", "list") == before
    assert all((claim / "data/member/snap/quorate.db").is_file() for claim in release.claims.values())
