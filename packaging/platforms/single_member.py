"""One member with the command, user, paths and probes of each platform: a new start, a take-over, the way back, a restore."""

import json
from dataclasses import dataclass, field, replace

from containers import Container, Machine, certificates, responds, wait_for

HOST = "m-0.etcd.test"
PEER_URL = f"https://{HOST}:2380"


@dataclass
class Platform:
    name: str
    container: Container
    # Path of the volume in the container, and of the data directory.
    volume: str
    data_dir: str
    client_flags: list[str]
    probes: list[str] = field(default_factory=list)
    member: str = "m-0"
    peer_url: str = PEER_URL
    # True if the platform restores with etcd's library, and not with the image's etcdutl.
    restores_itself: bool = False


class Member:
    def __init__(self, machine: Machine, platform: Platform):
        self.machine, self.platform = machine, platform
        self.user = platform.container.user or 0
        self.backups = machine.folder("backups", self.user)
        self.new_volume()

    def new_volume(self) -> None:
        self.data = self.machine.folder(self.platform.name, self.user)

    def container(self, is_etcd: bool = False) -> Container:
        mounts = {**self.platform.container.mounts, self.platform.volume: self.data, "/backups": self.backups}
        container = replace(self.platform.container, mounts=mounts)
        if not is_etcd:
            return container
        # The programs may also be mounted from the image.
        ours, theirs = self.machine.image, self.machine.etcd
        mounts = {inside: theirs.root / "usr/local/bin" if path == ours.root / "usr/local/bin" else path for inside, path in mounts.items()}
        return replace(container, image=theirs, mounts=mounts)

    def tool(self, *command: str, is_etcd: bool = False) -> str:
        return self.machine.run(replace(self.container(is_etcd), command=list(command), env={}))

    def ctl(self, *args: str) -> str:
        return self.tool("etcdctl", *self.platform.client_flags, *args)

    def start(self, is_etcd: bool = False) -> None:
        self.process = self.machine.start(self.platform.name, self.container(is_etcd))
        wait_for(self.platform.name, lambda: self.ctl("endpoint", "health") is not None)
        for url in self.platform.probes:
            wait_for(url, lambda: responds(url))

    def to_etcd(self) -> None:
        self.tool("quoratectl", "data", "to-etcd", self.platform.data_dir)

    def restore(self) -> None:
        platform = self.platform
        self.new_volume()
        identity = [f"--name={platform.member}", f"--initial-advertise-peer-urls={platform.peer_url}"]
        identity.append(f"--initial-cluster={platform.member}={platform.peer_url}")
        command = ["etcdutl", "snapshot", "restore", "/backups/db", f"--data-dir={platform.data_dir}", *identity]
        self.tool(*command, is_etcd=platform.restores_itself)

    def values(self) -> list[str]:
        return self.ctl("get", "k", "--prefix", "--print-value-only").split()


def check_platform(machine: Machine, platform: Platform) -> None:
    member = Member(machine, platform)
    member.start()
    member.ctl("put", "k", "new")
    member.process.stop()

    member.new_volume()
    for number, is_etcd in enumerate([True, False, True]):
        if number == 2:
            member.to_etcd()
        member.start(is_etcd)
        member.ctl("put", f"k{number}", str(number))
        assert member.values() == ["0", "1", "2"][: number + 1]
        if not is_etcd:
            member.ctl("snapshot", "save", "/backups/db")
        member.process.stop()

    member.restore()
    member.start()
    assert member.values() == ["0", "1"]
    member.process.stop()
    print(f"check: {platform.name}: new start, take-over, way back, restore", flush=True)


def settings(data_dir: str, pki: str | None) -> dict[str, str]:
    """Returns the settings that all platforms have. `pki` is the folder of the certificates, if there is TLS."""
    scheme = "https" if pki else "http"
    found = {"name": "m-0", "data-dir": data_dir, "initial-cluster": f"m-0={scheme}://{HOST}:2380"}
    found |= {"listen-client-urls": f"{scheme}://0.0.0.0:2379", "advertise-client-urls": f"{scheme}://{HOST}:2379"}
    found |= {"listen-peer-urls": f"{scheme}://0.0.0.0:2380", "initial-advertise-peer-urls": f"{scheme}://{HOST}:2380"}
    found["initial-cluster-state"] = "new"
    for side in ("", "peer-") if pki else ():
        found |= {f"{side}cert-file": f"{pki}/tls.crt", f"{side}key-file": f"{pki}/tls.key"}
        found |= {f"{side}trusted-ca-file": f"{pki}/ca.crt", f"{side}client-cert-auth": "true"}
    return found


def flags(found: dict[str, str]) -> list[str]:
    return [f"--{name}={value}" for name, value in found.items()]


def variables(found: dict[str, str]) -> dict[str, str]:
    return {f"ETCD_{name.upper().replace('-', '_')}": value for name, value in found.items()}


def platform(machine: Machine, name: str, program: str, user: int, volume: str, pki: str | None, **more) -> Platform:
    """Describes a platform. `more` has further `flags`, the `data_dir` if it is not the volume, and fields of the result."""
    data_dir = more.pop("data_dir", volume)
    container = Container(machine.image, [program, *flags(settings(data_dir, pki)), *more.pop("flags", "").split()], user=user)
    if not pki:
        return Platform(name, container, volume, data_dir, [], peer_url=f"http://{HOST}:2380", **more)
    container.mounts[pki] = certificates(machine.folder("pki"), [HOST], user)
    client = [f"--endpoints=https://{HOST}:2379", f"--cacert={pki}/ca.crt", f"--cert={pki}/tls.crt", f"--key={pki}/tls.key"]
    return Platform(name, container, volume, data_dir, client, **more)


def platforms(machine: Machine) -> list[Platform]:
    etcd, metrics = "/usr/local/bin/etcd", "--listen-metrics-urls=http://0.0.0.0:2381"
    compaction = "--auto-compaction-mode=periodic --auto-compaction-retention=5m --snapshot-count=10000"
    # Source: siderolabs/talos internal/app/machined/pkg/system/services/etcd.go.
    talos = platform(
        machine, "talos", etcd, 60, "/var/lib/etcd", "/system/secrets/etcd", restores_itself=True,
        flags="--auto-tls=false --peer-auto-tls=false --tls-min-version=TLS1.3 --listen-client-http-urls=https://0.0.0.0:2383 "
        "--feature-gates=InitialCorruptCheck=true --feature-gates=CompactHashCheck=true --watch-progress-notify-interval=5s",
    )
    # Source: kubernetes-sigs/etcd-manager pkg/etcd/etcdprocess.go.
    kops = platform(machine, "kops", "/opt/etcd-v3.7.1/etcd", 0, "/rootfs/mnt/data", "/rootfs/mnt/pki")
    old = {"logger": "zap", "log-outputs": "stdout", "enable-v2": "false", "strict-reconfig-check": "true"}
    kops.container.env = variables(settings(kops.data_dir, "/rootfs/mnt/pki") | old)
    kops.container.command[1:] = []
    kops.container.mounts["/opt/etcd-v3.7.1"] = machine.image.root / "usr/local/bin"
    # Source: clastix/kamaji-etcd charts/kamaji-etcd/templates/etcd_sts.yaml.
    kamaji = platform(
        machine, "kamaji", "etcd", 0, "/var/run/etcd", "/etc/etcd/pki", probes=["http://127.0.0.1:2381/livez"],
        flags=f"{metrics} {compaction} --initial-cluster-token=kamaji --quota-backend-bytes=8589934592",
    )
    # Source: etcd-io/etcd-operator internal/controller/utils.go.
    operator = platform(machine, "etcd-operator", etcd, 0, "/var/lib/etcd", None)
    found = settings(operator.data_dir, None)
    state = {name: found.pop(name) for name in ("data-dir", "initial-cluster", "initial-cluster-state")}
    operator.container.command[1:], operator.container.env = flags(found), variables(state)
    # Source: cozystack/etcd-operator controllers/etcdmember_controller.go.
    cozystack = platform(
        machine, "cozystack", "etcd", 65532, "/var/lib/etcd", "/etc/etcd/tls", probes=["http://127.0.0.1:2381/health"],
        flags=f"{metrics} --initial-cluster-token=token",
    )
    # Source: CloudPirates-io/helm-charts charts/etcd/templates/statefulset.yaml.
    pirates = platform(
        machine, "cloudpirates", etcd, 1000, "/var/run/etcd", None, data_dir="/var/run/etcd/default.etcd",
        probes=["http://127.0.0.1:2379/health", "http://127.0.0.1:2379/health?serializable=true"],
        flags=f"{metrics} {compaction} --max-snapshots=5 --max-wals=5 --heartbeat-interval=100 --election-timeout=1000",
    )
    return [talos, kops, kamaji, operator, cozystack, pirates]


def check_rke2(machine: Machine) -> None:
    """Source: rancher/rke2 pkg/executor/staticpod/staticpod.go; k3s-io/k3s pkg/daemons/executor/executor.go."""
    data_dir, pki = "/var/lib/rancher/rke2/server/db/etcd", "/var/lib/rancher/rke2/server/tls/etcd"
    rke2 = platform(machine, "rke2", "etcd", 0, data_dir, pki, probes=["http://127.0.0.1:2381/health?serializable=true"])
    security = {"cert-file": f"{pki}/tls.crt", "key-file": f"{pki}/tls.key", "trusted-ca-file": f"{pki}/ca.crt", "client-cert-auth": True}
    config = settings(data_dir, None) | {"listen-metrics-urls": "http://127.0.0.1:2381"}
    config = {name: value.replace("http:", "https:") if "metrics" not in name else value for name, value in config.items()}
    config |= {"client-transport-security": security, "peer-transport-security": security}
    config |= {"listen-client-http-urls": "https://127.0.0.1:2382", "socket-options": {"reuse-address": True, "reuse-port": True}}
    config |= {"snapshot-count": 10000, "heartbeat-interval": 500, "election-timeout": 5000, "logger": "zap", "log-outputs": ["stderr"]}
    config |= {"experimental-initial-corrupt-check": True, "experimental-watch-progress-notify-interval": 5_000_000_000}
    file = machine.folder("rke2") / "config"
    file.write_text(json.dumps(config))
    rke2.container.command[1:], rke2.container.mounts["/config"] = ["--config-file=/config"], file

    member = Member(machine, rke2)
    member.start(is_etcd=True)
    member.process.stop()
    assert "--allow-rke2" in machine.refusal(member.container())
    assert (member.data / "member/snap/db").is_file()
    file.write_text(json.dumps(config | {"allow-rke2": True}))
    check_platform(machine, rke2)


def check(machine: Machine) -> None:
    machine.network.addresses[HOST] = "127.0.0.1"
    for one in platforms(machine):
        check_platform(machine, one)
    check_rke2(machine)
