"""The member and the API server of kubeadm, from the manifests that the real kubeadm writes."""

import json

from containers import Container, Machine, wait_for
from network import NAME_SERVER, run
from single_member import Member, Platform, check_platform


class ControlPlane:
    """The files of a node."""

    def __init__(self, machine: Machine):
        self.machine, self.folder = machine, machine.folder("kubeadm")
        self.pki = self.folder / "pki"
        version = run(machine.tools / "kubeadm", "version", "-o", "short").strip().split("-")[0]
        kind = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        init = {"kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": NAME_SERVER}}
        init["nodeRegistration"] = {"name": "node", "criSocket": "unix:///none"}
        cluster = {"kind": "ClusterConfiguration", "kubernetesVersion": version, "certificatesDir": str(self.pki)}
        cluster["etcd"] = {"local": {"imageRepository": "localhost/quorate", "imageTag": machine.tags[1]}}
        (self.folder / "config").write_text("\n---\n".join(json.dumps(kind | part) for part in (init, cluster)))
        self.phase("certs", "all")
        self.phase("kubeconfig", "super-admin", f"--kubeconfig-dir={self.folder}")
        self.config = self.folder / "super-admin.conf"
        self.etcd = self.manifest("etcd", "etcd", "local")
        self.api_server = self.manifest("kube-apiserver", "control-plane", "apiserver")

    def phase(self, *args: str) -> None:
        kubeadm = [self.machine.tools / "kubeadm", "init", "phase", *args, f"--config={self.folder}/config"]
        run("env", f"KUBEADM_INIT_DRYRUN_DIR={self.folder}", *kubeadm)

    def manifest(self, name: str, *phase: str) -> dict:
        self.phase(*phase, "--dry-run")
        read = ["patch", "--local", "--type=merge", "--patch={}", "-o=json", f"--filename={self.folder}/{name}.yaml"]
        return json.loads(self.kubectl(*read))["spec"]

    def platform(self) -> Platform:
        (pod,) = self.etcd["containers"]
        assert pod["image"] == f"localhost/quorate/etcd:{self.machine.tags[1]}", pod["image"]
        assert "runAsUser" not in json.dumps(self.etcd)
        pki = self.pki / "etcd"
        assert {mount["mountPath"] for mount in pod["volumeMounts"]} == {"/var/lib/etcd", str(pki)}
        ports = {port["name"]: port["containerPort"] for port in pod.get("ports", [])}
        probes = [pod[kind]["httpGet"] for kind in ("startupProbe", "livenessProbe", "readinessProbe")]
        urls = [f"http://{one['host']}:{ports.get(one['port'], one['port'])}{one['path']}" for one in probes]
        client = [f"--cacert={pki}/ca.crt", f"--cert={pki}/healthcheck-client.crt", f"--key={pki}/healthcheck-client.key"]
        container = Container(self.machine.image, pod["command"], mounts={str(pki): pki})
        return Platform("kubeadm", container, "/var/lib/etcd", "/var/lib/etcd", client, urls, "node", f"https://{NAME_SERVER}:2380")

    def start_api_server(self) -> None:
        program, *flags = self.api_server["containers"][0]["command"]
        # No controller removes this taint from the nodes, since they have no kubelet that reports to it.
        self.machine.spawn("kube-apiserver", [self.machine.tools / program, *flags, "--disable-admission-plugins=TaintNodesByCondition"])
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        wait_for("the API server", lambda: self.kubectl("get", "--raw=/readyz") == "ok")
        wait_for("its namespace", lambda: self.kubectl("get", "namespace", "default"))

    def kubectl(self, *args: str, stdin: str | None = None) -> str:
        return run(self.machine.tools / "kubectl", f"--kubeconfig={self.config}", f"--cache-dir={self.folder}", *args, stdin=stdin)


def check(machine: Machine) -> None:
    plane = ControlPlane(machine)
    check_platform(machine, plane.platform())
    # The API server keeps running while its member changes from etcd to Quorate, and back.
    member = Member(machine, plane.platform())
    member.start(is_etcd=True)
    plane.start_api_server()
    for number, next_is_etcd in enumerate([False, True, False]):
        plane.kubectl("create", "configmap", f"c{number}")
        member.process.stop()
        if next_is_etcd:
            member.to_etcd()
        member.start(next_is_etcd)
        plane.wait_until_ready()
        assert len(plane.kubectl("get", "configmaps", "-o=name").split()) == number + 1
