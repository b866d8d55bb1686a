"""The programs in an empty root and on the other processor, and the data of etcd's image in both images."""

import platform
import shutil
from dataclasses import replace

from containers import PROCESSOR, Container, Image, Machine, responds, wait_for

HEALTH = "http://127.0.0.1:2379/health"


def check(machine: Machine) -> None:
    check_empty_root(machine)
    check_default_directory(machine)
    check_other_processor(machine)


def serve(machine: Machine, container: Container, *commands: str) -> str:
    """Starts a server, runs commands of etcdctl, and stops it. Returns their output."""
    server = machine.start("programs", container)
    wait_for("the server", lambda: responds(HEALTH))
    output = "".join(machine.run(Container(machine.image, ["etcdctl", *line.split()])) for line in commands)
    server.stop()
    return output


def check_empty_root(machine: Machine) -> None:
    root = machine.folder("empty")
    for name in ("etcd", "etcdctl"):
        shutil.copy(machine.image.root / "usr/local/bin" / name, root)
    for name in ("proc", "etc"):
        (root / name).mkdir()
    image = Image(root, {"Env": [], "WorkingDir": "/"})
    machine.start("empty", Container(image, ["/etcd", "--data-dir=/data"], mounts={"/data": machine.folder("data")}))
    wait_for("the server", lambda: responds(HEALTH))
    # The name is found through the search list, although this file names only a module that does not exist.
    machine.network.addresses["member.search.test"] = "127.0.0.1"
    (root / "etc/nsswitch.conf").write_text("hosts: mdns4_minimal [NOTFOUND=return]\n")
    for host in ("localhost", "member"):
        assert machine.run(Container(image, ["/etcdctl", f"--endpoints={host}:2379", "put", "k", "v"])) == "OK\n"
    # The hash of a password needs random bytes, and there is no /dev.
    machine.run(Container(image, ["/etcdctl", "user", "add", "root:secret"]))
    machine.stop_all()


def check_default_directory(machine: Machine) -> None:
    data = machine.folder("data")
    data.chmod(0o755)
    etcd = Container(machine.etcd, machine.image.config["Cmd"], mounts={"/var/lib/etcd": data})
    serve(machine, etcd, "put k etcd")
    other = machine.unpack(str(next(machine.dist.glob(f"quorate-*-linux-{PROCESSOR}.oci.tar"))))
    mounts = {**etcd.mounts, "/var/lib/quorate": machine.folder("volume", 65532)}
    for user in (None, 0):
        refusal = machine.refusal(Container(other, other.config["Cmd"], mounts=mounts, user=user))
        assert "--data-dir=/var/lib/etcd/default.etcd" in refusal, refusal
    assert serve(machine, replace(etcd, image=machine.image), "get k") == "k\netcd\n"


def check_other_processor(machine: Machine) -> None:
    name, arch = {"x86_64": ("arm64", "aarch64"), "aarch64": ("amd64", "x86_64")}[platform.machine()]
    emulator = shutil.which(f"qemu-{arch}")
    if not emulator or not any(machine.dist.glob(f"quorate-*-linux-{name}.tar.gz")):
        print(f"check: SKIPPED {name}: it needs its programs, and qemu-{arch}")
        return
    program = machine.unpack(f"{machine.archive}:{machine.tags[0]}", name).root / "usr/local/bin/etcd"
    data = machine.folder("data")
    own = Container(machine.image, ["etcd"], mounts={"/var/lib/etcd": data})
    serve(machine, own, "put k 1")
    for page_bytes in (4096, 16384, 65536):
        server = machine.spawn(name, [emulator, "-p", str(page_bytes), program, f"--data-dir={data}/default.etcd"])
        wait_for(f"{name} with pages of {page_bytes}", lambda: responds(HEALTH))
        machine.run(Container(machine.image, ["etcdctl", "put", f"k{page_bytes}", name]))
        server.stop()
    assert serve(machine, own, "get k --prefix --print-value-only").split() == ["1", name, name, name]
