#!/bin/bash
# Installs and uses each result of `cargo xtask dist`. Run it as `cargo xtask dist check`.
#
# usage: check.sh DIST BASE [ETCD_DEB]
#   DIST      folder with the results
#   BASE      root of a minimal Debian with systemd. It is copied, not changed
#   ETCD_DEB  Debian's package etcd-server, to check the change from it
#
# Everything runs in new namespaces for network, mounts and processes, so the servers can use etcd's ports.
set -euo pipefail

fail() {
    echo "FAILED: $*" >&2
    [ ! -s "${work:-}/server.log" ] || tail -n 20 "$work/server.log" >&2
    exit 1
}

if [ $$ != 1 ]; then
    [ "$(id -u)" = 0 ] || fail "chroot needs root"
    for tool in unshare chroot ip skopeo umoci jq mandoc strip; do
        command -v $tool >/dev/null || fail "$tool is not installed"
    done
    # The mounts end with their namespace, before the folder is removed.
    work=$(mktemp -d)
    trap 'rm -rf --one-file-system "$work"' EXIT
    work=$work unshare --net --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
    exit
fi

dist=$(realpath "$1") base=$(realpath "$2") etcd_deb=${3:-}
processor=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
readonly SECONDS_MAX=120
ip link set lo up

step() { echo "check: $*"; }
expect() { [ "$2" = "$3" ] || fail "$1: expected '$2', found '$3'"; }
inside() { env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$(command -v chroot)" "$root" "$@"; }

wait_for() {
    local end=$((SECONDS + SECONDS_MAX))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || fail "no success in $SECONDS_MAX s: $*"
        [ -z "${server:-}" ] || kill -0 "$server" 2>/dev/null || fail "the server has ended"
        sleep 0.2
    done
}

# Adds what a container runtime adds to a root.
mount_kernel_files() {
    mount -t proc proc "$root/proc"
    for device in null urandom; do
        rm -f "$root/dev/$device"
        touch "$root/dev/$device"
        mount --bind /dev/$device "$root/dev/$device"
    done
}

new_debian() {
    root=$work/$1
    cp -a "$base" "$root"
    # debootstrap writes no hosts file, and copies the name servers of the machine.
    rm -f "$root/etc/hosts" "$root/etc/resolv.conf"
    echo "127.0.0.1 localhost" >"$root/etc/hosts"
    mount_kernel_files
    cp "$dist"/quorate_*_"$processor".deb "$root/quorate.deb"
}

# Starts a service with the user, variables and command of its installed unit and drop-ins, and waits for its READY=1.
# systemd itself cannot run in a chroot, so its restrictions (Protect..., Private...) are verified but not applied.
start_unit() {
    inside systemd-analyze verify --man=no "$1.service" 2>&1 | tee "$work/verify.log"
    [ ! -s "$work/verify.log" ] || fail "systemd-analyze has remarks on $1.service"
    local unit user folder
    unit=$(inside sh -c "cat /usr/local/lib/systemd/system/$1.service /usr/lib/systemd/system/$1.service \
        /etc/systemd/system/$1.service.d/*.conf 2>/dev/null || true" | sed "s/%H/host/; s/%p/$1/")
    values() { sed -n "s/^$1=//p" <<<"$unit"; }
    user=$(values User) folder=$(values WorkingDirectory)
    [ -z "$(values StateDirectory)" ] || inside install -d -o "$user" -g "$user" -m 0700 "/var/lib/$(values StateDirectory)"
    rm -f "$root/run/notify" "$work/notified"
    inside perl -MIO::Socket::UNIX -e 'umask 0; IO::Socket::UNIX->new(Type => SOCK_DGRAM, Local => "/run/notify")
        ->recv($message, 99); print $message' >"$work/notified" &
    wait_for test -S "$root/run/notify"
    env -i PATH=/usr/bin NOTIFY_SOCKET=/run/notify "$(command -v chroot)" "$root" sh -ac "
        $(values Environment)
        file=$(values EnvironmentFile | sed 's/^-//'); [ ! -e \$file ] || . \$file
        cd ${folder:-/}
        exec setpriv --reuid $user --regid $user --init-groups --no-new-privs $(values ExecStart | tail -n 1)
    " >"$work/server.log" 2>&1 &
    server=$!
    wait_for grep -q READY=1 "$work/notified"
    expect "user of the server" "$(inside id -u "$user")" "$(awk '/^Uid/ { print $2 }' /proc/$server/status)"
}

stop_server() {
    kill -TERM $server
    local status=0
    wait $server || status=$?
    server=
    # Like etcd, the server may end by raising the signal again.
    [ $status = 0 ] || [ $status = 143 ] || fail "the server ended with status $status"
}

ctl() { inside quoratectl --command-timeout 60s "$@"; }
put() { expect "put" OK "$(ctl put greeting "$1")"; }
expect_value() { expect "value" "$1" "$(ctl get greeting --print-value-only)"; }

check_tar() {
    step "tar archive: install, serve with the sample configuration, man pages, completion"
    new_debian tar
    tar -xf "$dist"/quorate-*-linux-"$processor".tar.gz -C "$root/usr/local" --strip-components 1 --keep-directory-symlink --no-overwrite-dir
    inside systemd-sysusers >/dev/null 2>&1
    echo ETCD_CONFIG_FILE=/usr/local/share/doc/quorate/examples/quorate.yml >"$root/etc/default/quorate"
    start_unit quorate
    put tar
    expect "etcdctl" tar "$(inside /usr/local/lib/quorate/bin/etcdctl get greeting --print-value-only)"
    expect "name" m1 "$(ctl member list -w json | jq -r '.members[0].name')"
    stop_server
    for page in "$root"/usr/local/share/man/man1/*; do
        zcat "$page" | mandoc -T lint -W warning
    done
    expect "completion" lease "$(inside bash -c '. /usr/local/share/bash-completion/completions/quoratectl
        COMP_LINE="quoratectl lea" COMP_POINT=14; _quoratectl_complete; echo $COMPREPLY')"
    strip -o "$work/stripped" "$root/usr/local/bin/quorate"
}

check_debian() {
    step "Debian package: install, serve"
    new_debian debian
    inside dpkg --install /quorate.deb
    expect "changed files" "" "$(inside dpkg --verify quorate)"
    expect "data directory" "quorate 700" "$(inside stat -c '%U %a' /var/lib/quorate)"
    expect "state of the unit" disabled "$(inside systemctl is-enabled quorate || true)"
    inside systemctl --quiet enable quorate
    echo ETCD_NAME=edited >>"$root/etc/default/quorate"
    start_unit quorate
    put debian

    step "Debian package: upgrade while the member runs"
    inside sh -ec 'dpkg-deb --raw-extract /quorate.deb /next; sed -i "s/^Version: .*/&+next/" /next/DEBIAN/control
        dpkg-deb -Znone --build /next /next.deb >/dev/null; dpkg --install /next.deb'
    expect_value debian
    stop_server
    start_unit quorate
    expect_value debian
    expect "name" edited "$(ctl member list -w json | jq -r '.members[0].name')"
    expect "state of the unit" enabled "$(inside systemctl is-enabled quorate)"
    stop_server

    step "Debian package: remove, purge, install again"
    inside dpkg --remove quorate
    [ ! -e "$root/usr/bin/quorate" ] || fail "the server is still installed"
    grep -q edited "$root/etc/default/quorate" || fail "the removal deleted the settings"
    inside dpkg --purge quorate
    expect "files after the purge" /var/lib/quorate "$(inside find /etc /usr /var/lib -name '*quorate*' -prune)"
    inside dpkg --install /quorate.deb
    start_unit quorate
    expect_value debian
    stop_server
}

# Follows "Replace Debian's etcd-server" in docs/start/install.md.
check_change_from_etcd() {
    step "Debian package: install next to etcd-server, and run in its unit"
    new_debian etcd
    cp "$etcd_deb" "$root/etcd.deb"
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
    inside dpkg --install /etcd.deb /quorate.deb
    start_unit etcd
    put etcd
    stop_server
    inside install -D -m 0644 /usr/share/quorate/etcd-override.conf /etc/systemd/system/etcd.service.d/quorate.conf
    start_unit etcd
    expect "program" "$root/usr/bin/quorate" "$(readlink /proc/$server/exe)"
    expect_value etcd
    stop_server

    step "Debian package: move to the unit quorate, and purge etcd-server"
    inside sh -ec 'mv /var/lib/etcd/default /var/lib/quorate/; chown -R quorate: /var/lib/quorate
        cp /etc/default/etcd /etc/default/quorate; rm /etc/systemd/system/etcd.service.d/quorate.conf
        dpkg --purge etcd-server'
    start_unit quorate
    expect_value etcd
    stop_server
}

check_image() {
    step "image: read with skopeo, unpack with umoci, serve, health check"
    local archive=("$dist"/quorate-*-linux-"$processor".oci.tar) config user folder command health
    skopeo --insecure-policy copy --quiet "oci-archive:$archive" "oci:$work/layout:image"
    skopeo --insecure-policy copy --quiet "docker-archive:$archive" "dir:$work/docker"
    umoci unpack --image "$work/layout:image" "$work/bundle"
    root=$work/bundle/rootfs
    mount_kernel_files
    config=$(skopeo inspect --config --raw "oci-archive:$archive" | jq .config)
    user=$(jq -r '.process.user | "\(.uid):\(.gid)"' "$work/bundle/config.json")
    folder=$(jq -r .WorkingDir <<<"$config")
    mapfile -t command < <(jq -r '.Cmd[]' <<<"$config")
    mapfile -t health < <(jq -r '.Healthcheck.Test[1:][]' <<<"$config")
    [ "${user%:*}" != 0 ] || fail "the image runs as root"
    local run=(env -i "$(jq -r '.Env[0]' <<<"$config")" "$(command -v unshare)" --root "$root" --wd "$folder"
        --setuid "${user%:*}" --setgid "${user#*:}")
    for round in first second; do
        "${run[@]}" "${command[@]}" >"$work/server.log" 2>&1 &
        server=$!
        wait_for "${run[@]}" "${health[@]}"
        [ $round = second ] || expect "put" OK "$("${run[@]}" etcdctl --endpoints localhost:2379 put greeting image)"
        expect_value image
        stop_server
    done
    [ -d "$root$(jq -r '.Volumes | keys[0]' <<<"$config")/default.etcd" ] || fail "the data is not in the volume"
    ! "${run[@]}" "${health[@]}" >/dev/null 2>&1 || fail "the health check passes without a server"
}

step "checksums"
(cd "$dist" && sha256sum --check --quiet SHA256SUMS)
check_tar
check_debian
check_image
if [ -n "$etcd_deb" ]; then
    check_change_from_etcd
else
    step "SKIPPED the change from etcd-server: --etcd-deb is not given"
fi
bytes=$(stat -c %s "$work/stripped")
step "the stripped server has $bytes bytes"
rm "$work/server.log"
step "passed"
