#!/bin/bash
# Records the data directories in this folder from real releases of etcd.
#
#   record.sh ETCD_3_4 ETCD_3_5 ETCD_3_6 ETCD_3_7 FIRST_OF_THREE_FREE_PORTS
#
# etcdctl must be next to ETCD_3_4, and etcdctl and etcdutl next to ETCD_3_7. Each archive has the folder `member`, and the file
# `expected` with the answers of the same etcd after a restart on a copy.
set -euo pipefail
out=$(dirname "$(realpath "$0")") tools=$(dirname "$4") work=$(mktemp -d) pid=
client=http://127.0.0.1:$5 peer=http://127.0.0.1:$(($5 + 1)) learner=http://127.0.0.1:$(($5 + 2))
trap '[ -z "$pid" ] || kill -9 "$pid"; rm -rf "$work"' EXIT
cd "$work"

ctl() { "$tools/etcdctl" --endpoints "$client" "$@"; }
stop() { kill "-$1" "$pid"; wait "$pid" || true; pid=; }

# start ETCD DATA_DIR [FLAG...]
start() {
  "$1" --data-dir "$2" --listen-client-urls "$client" --advertise-client-urls "$client" --listen-peer-urls "$peer" \
    --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" --strict-reconfig-check=false "${@:3}" 2>>log &
  pid=$!
  until curl -s "$client/version" | grep -q '"etcdcluster":"3'; do sleep 0.2; done
  ctl --command-timeout 20s get ready
}

add_and_remove_learner() {
  sleep 1 # The id depends on the second.
  ctl member remove "$(ctl member add "$1" --learner --peer-urls "$learner" | awk 'NR == 1 { print $2 }')"
}

# Leaves a snapshot, changes of members before and after it, and entries that the database does not contain.
fill() {
  for n in $(seq 12); do ctl put "key$((n % 7))" "value$n"; done
  ctl put large "$(printf 'x%.0s' $(seq 9000))"
  ctl del key3
  ctl put leased value --lease "$(ctl lease grant 50000 | cut -d' ' -f2)"
  ctl user add alice:secret
  ctl role add reader
  ctl role grant-permission reader read key --prefix
  ctl user grant-role alice reader
  add_and_remove_learner before
  for n in $(seq 20); do ctl put "more$n" "value$n"; done
  add_and_remove_learner after
  ctl put applied 1
  ctl compaction 10 --physical
  ctl snapshot save backup.db
  ctl put unapplied 1
  ctl lease grant 60000
  ctl del key5
}

# save NAME ETCD
save() {
  cp -r data copy
  start "$2" copy
  {
    ctl get '' --from-key -w fields | grep -v RaftTerm
    ctl endpoint hashkv -w fields | grep '"Hash"'
    ctl lease list | sort
    ctl user list
    ctl role list
    ctl member list | cut -d, -f1-4
  } >data/expected
  stop TERM
  # The rest of a preallocated segment or database is zeros.
  truncate --size '<128K' data/member/snap/db
  truncate --size '<32K' data/member/wal/*.wal
  find data -name '*.tmp' -exec truncate --size 0 {} +
  tar --create --format ustar --sort name --owner 0 --group 0 --mtime @0 --directory data member expected | gzip -9n >"$out/$1.tar.gz"
  rm -r data copy
}

for release in "3.5 $2" "3.6 $3" "3.7 $4" "3.4 $1"; do
  read -r version etcd <<<"$release"
  start "$etcd" data --snapshot-count 35 --backend-batch-interval 1h
  sleep 5 # etcd sets the storage version every four seconds.
  fill
  stop KILL
  save "killed-$version" "$etcd"
  cp backup.db "backup-$version.db"
done

"$tools/etcdutl" snapshot restore backup-3.7.db --data-dir data --initial-cluster "default=$peer" \
  --initial-advertise-peer-urls "$peer" --initial-cluster-token restored --bump-revision 1000 --mark-compacted
save restored-3.7 "$4"
"$(dirname "$1")/etcdctl" snapshot restore backup-3.4.db --data-dir data --initial-cluster "default=$peer" \
  --initial-advertise-peer-urls "$peer" --initial-cluster-token restored
save restored-3.4 "$1"

start "$4" data
ctl put before downgrade
ctl downgrade enable 3.6
until curl -s "$client/version" | grep -q '"storage":"3.6'; do sleep 0.2; done
stop TERM
start "$3" data
ctl put after downgrade
stop TERM
save downgraded-3.6 "$3"

# The consistent index stays 0 without a write to a key.
start "$1" data
ctl lease grant 50000
stop TERM
save no-keys-3.4 "$1"

start "$2" data --enable-v2 --snapshot-count 5
for n in $(seq 5); do curl -s -X PUT "$client/v2/keys/dir/key$n" -d value=v; done
ctl put v3 key
stop TERM
save v2-keys-3.5 "$2"
