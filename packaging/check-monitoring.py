#!/usr/bin/env python3
"""Checks alerts.yml and grafana.json with a real member and a real Prometheus, on free ports of loopback.

Usage: check-monitoring.py QUORATE DIR

QUORATE is the server's program. DIR has `prometheus` and `promtool`.
"""

import contextlib
import json
import re
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

HERE = Path(__file__).resolve().parent
PATIENCE_S = 20

# Queries that contain one of these may be empty, with the condition that they need.
MAY_BE_EMPTY = {
    "etcd_network_peer_round_trip_time_seconds": "a cluster",
    "quorate_audit_dropped_lines_total": "an audit log",
    "quorate_certificate_expiry_days": "TLS",
    "quorate_unserved_calls_total": "an overload",
    "quorate_grpc_proxy_upstream_watchers": "a proxy",
    "quorate_ignored_peer_up": "a peer with another history",
    "quorate_limit_": "rules",
    "quorate_pass_progress_percent": "a long pass",
    "quorate_refused_writes_total": "overload",
    "quorate_shadow_": "a shadow",
    "time() - (quorate_repair_last_time_seconds": "a repair",
}
VARIABLES = {"$job": "quorate", "$instance": ".+", "$__rate_interval": "1m"}
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def metrics_in(text):
    return {name.removesuffix("_bucket") for name in re.findall(r"\b(?:quorate|etcd|process|grpc|go)_\w+", text)}


def dashboard_queries():
    dashboard = json.loads((HERE / "grafana.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", [])]
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            queries.append(f'{selector} and on ({label}) up{{{label}!=""}}')
    return queries


def has_section(link):
    """Returns true if a page of the manual has the heading that a link names."""
    path, _, anchor = link.partition("#")
    page = HERE.parent / path
    headings = re.findall(r"^#+ (.*)", page.read_text(), re.M) if page.is_file() else []
    return anchor in (heading.lower().replace(" ", "-") for heading in headings)


def check_files(promtool, queries):
    """Returns the problems that show without a server."""
    for command in (["check", "rules", "alerts.yml"], ["test", "rules", "alerts-test.yml"]):
        if subprocess.run([promtool, *command], cwd=HERE).returncode:
            yield f"promtool {' '.join(command)} fails"
    rules, tests = (HERE / "alerts.yml").read_text(), (HERE / "alerts-test.yml").read_text()
    yield from (f"{name} fires in no test" for name in re.findall(r"alert: (\w+)", rules) if f'alertname="{name}"' not in tests)
    for rule in rules.split("- alert: ")[1:]:
        link = re.search(r"manual: (.*)", rule)
        if not link or not has_section(link[1]):
            yield f"{rule.split()[0]} leads to no section of the manual"
    documented = set(re.findall(r"^\| `(\w+)`", (HERE.parent / "docs/reference/metrics.md").read_text(), re.M))
    shown = metrics_in(" ".join(queries))
    yield from (f"{name} is not in docs/reference/metrics.md" for name in sorted((shown | metrics_in(rules)) - documented))
    yield from (f"{name} is not on the dashboard" for name in sorted(documented - shown) if name.startswith("quorate_"))


def free_addresses(count):
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]


@contextlib.contextmanager
def running(log, *command):
    # An empty environment keeps the caller's ETCD_* variables away from the member.
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output, env={}) as process:
        try:
            yield
        finally:
            if process.poll() is not None:
                print(log.read_text(), file=sys.stderr)
            process.kill()


def call(address, path, body=None):
    with OPENER.open(f"http://{address}{path}", body and body.encode(), timeout=5) as response:
        return json.load(response)


def check_answers(address, queries):
    """Returns the problems in the answers of Prometheus."""
    for query in queries:
        expression = query
        for name, value in VARIABLES.items():
            expression = expression.replace(name, value)
        try:
            result = call(address, "/api/v1/query", urllib.parse.urlencode({"query": expression}))["data"]["result"]
        except urllib.error.HTTPError as error:
            yield f"{query}: {error.read().decode()}"
            continue
        if not result and not any(part in query for part in MAY_BE_EMPTY):
            yield f"{query}: no data"


def check_rules(address):
    """Returns the rules that fail, are pending or fire."""
    for group in call(address, "/api/v1/rules")["data"]["groups"]:
        for rule in group["rules"]:
            if (rule["health"], rule["state"]) != ("ok", "inactive"):
                yield f"{rule['name']} is {rule['state']}, with the health {rule['health']} {rule.get('lastError', '')}"


def check_servers(quorate, prometheus, queries, work):
    client, peer, web = free_addresses(3)
    (work / "archive").mkdir()
    config = {
        "global": {"scrape_interval": "500ms", "evaluation_interval": "500ms"},
        "rule_files": [str(HERE / "alerts.yml")],
        "scrape_configs": [{"job_name": "quorate", "static_configs": [{"targets": [client]}]}],
    }
    (work / "prometheus.yml").write_text(json.dumps(config))
    member = running(
        work / "quorate.log", quorate, f"--data-dir={work}/data", f"--initial-cluster=default=http://{peer}",
        f"--listen-client-urls=http://{client}", f"--advertise-client-urls=http://{client}",
        f"--listen-peer-urls=http://{peer}", f"--initial-advertise-peer-urls=http://{peer}",
        f"--backup-url=file://{work}/archive", "--backup-interval=1s", "--backup-rehearsal-interval=2s", "--scrub-interval=2s",
    )
    monitor = running(
        work / "prometheus.log", prometheus, f"--config.file={work}/prometheus.yml",
        f"--storage.tsdb.path={work}/tsdb", f"--web.listen-address={web}",
    )
    with member, monitor:
        deadline = time.monotonic() + PATIENCE_S
        while True:
            time.sleep(0.5)
            try:
                call(client, "/v3/kv/put", '{"key": "YQ==", "value": "Yg=="}')
                problems = list(check_answers(web, queries))
                if not problems:
                    # The rules need a round with all the data.
                    time.sleep(1)
                    problems = list(check_rules(web))
            except OSError as error:
                problems = [f"a server does not answer: {error}"]
            if not problems or time.monotonic() > deadline:
                return problems


def main(quorate, tools):
    queries = dashboard_queries()
    problems = list(check_files(tools / "promtool", queries))
    with tempfile.TemporaryDirectory() as work:
        problems += check_servers(quorate, tools / "prometheus", queries, Path(work))
    if problems:
        sys.exit("\n".join(f"monitoring: FAIL: {problem}" for problem in problems))
    print(f"monitoring: PASS: the alerts, and {len(queries)} queries of the dashboard")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*(Path(argument).absolute() for argument in sys.argv[1:]))
