#!/usr/bin/env bash
# Tries the README's promises in a running cluster of compose.yaml. It changes the data, and turns authentication on.
# Usage: docker compose up --wait && packaging/check-compose.sh
set -euxo pipefail

ctl() { docker compose exec -T m1 quoratectl "$@"; }

revision=$(ctl put /app/greeting hello -w fields | sed -n 's/^"Revision" : //p')
ctl del /app/greeting
ctl rollback /app/ --to-revision "$revision" --yes
ctl export /app/ | ctl import - --to-prefix /copy/
[ "$(ctl get /copy/greeting --print-value-only)" = hello ]

ctl user add root:secret
ctl auth enable
docker compose stop m1 m2 m3
docker compose start m1
sleep 5
report=$(ctl doctor || true)
grep 'Reads and writes fail' <<<"$report"
docker compose up --wait
ctl --user root:secret get /copy/greeting
