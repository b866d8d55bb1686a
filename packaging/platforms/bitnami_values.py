"""Changes each value in the values files of Bitnami's charts. Ours must follow the change, or refuse the value by its name."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from chart_values import make_parent
from containers import Machine
from kubernetes import Object
from network import run

MARK, NUMBER = "marked", 31_234
# Other settings, without which a value with this prefix has no effect.
CONTEXTS: dict[str, Object] = {
    "": {"auth.rbac.rootPassword": "secret"},
    "auth.rbac.existingSecretPasswordKey": {"auth.rbac.existingSecret": "login"},
    "auth.rbac.allowNone": {"auth.rbac.create": False, "auth.rbac.rootPassword": ""},
    **{
        f"auth.{side}.": {f"auth.{side}.secureTransport": True, f"auth.{side}.existingSecret": "tls", f"auth.{side}.enableAuthentication": True}
        for side in ("client", "peer")
    },
    "metrics.podMonitor.": {"metrics.podMonitor.enabled": True},
    "metrics.prometheusRule.": {"metrics.prometheusRule.enabled": True},
    "nodeAffinityPreset.": {"nodeAffinityPreset.type": "soft"},
    "service.": {"service.type": "LoadBalancer"},
    "serviceAccount.name": {"serviceAccount.create": True},
    "startFromSnapshot.": {"startFromSnapshot.enabled": True, "startFromSnapshot.existingClaim": "files", "startFromSnapshot.snapshotFilename": "db"},
    "startupProbe.": {"startupProbe.enabled": True},
}
# Values whose default does not show what they take, or that do not appear as they are.
SAMPLES: Object = {
    "auth.rbac.rootPassword": "other",
    "autoCompactionMode": "periodic",
    "global.compatibility.openshift.adaptSecurityContext": "force",
    "image.pullPolicy": "Never",
    "logLevel": "debug",
    "nodeAffinityPreset.type": "hard",
    "podAntiAffinityPreset": "hard",
    "replicaCount": 5,
    "service.nodePorts.client": NUMBER,
    "service.type": "NodePort",
    "terminationGracePeriodSeconds": NUMBER,
    **dict.fromkeys(("extraEnvVars", "extraVolumeMounts"), [{"name": MARK, "mountPath": "/other"}]),
}
# It only turns off a check of Bitnami's chart, and the parent's other charts may need it.
WITHOUT_EFFECT = "global.security.allowInsecureImages"


def check(machine: Machine) -> None:
    charts = sorted(machine.tools.glob("charts/etcd-*.tgz"))
    if not charts:
        print("check: SKIPPED Bitnami's values: it needs charts/etcd-VERSION.tgz among the tools")
        return
    defaults = {path: value for chart in charts for path, value in leaves(values_of(machine, chart))}
    parent = make_parent(machine)

    def render(path: str, value: object) -> subprocess.CompletedProcess[str]:
        settings = {name: one for prefix, context in CONTEXTS.items() if path.startswith(prefix) for name, one in context.items()}
        settings |= {} if value is None else {path: value}
        flags = [f"--set-json={'' if name.startswith('global.') else 'etcd.'}{name}={json.dumps(one)}" for name, one in settings.items()]
        return subprocess.run([machine.tools / "helm", "template", "store", parent, *flags], capture_output=True, text=True)

    def is_handled(path: str, default: object) -> bool:
        value = SAMPLES.get(path, changed(default))
        tried = [render(path, value)]
        if isinstance(value, bool) or path in SAMPLES:
            tried.append(render(path, not value if isinstance(value, bool) else None))
        if errors := "".join(ended.stderr for ended in tried):
            parts = path.split(".")
            return parts[-1] in errors or any(f"{'.'.join(parts[:count])} is not supported" in errors for count in range(1, len(parts)))
        return MARK in tried[0].stdout or str(NUMBER) in tried[0].stdout or tried[0].stdout != tried[-1].stdout

    features = [path.removesuffix("enabled") for path, value in defaults.items() if path.endswith(".enabled") and value is False]
    refused = tuple(prefix for prefix in features if f"{prefix}enabled is not supported" in render(f"{prefix}enabled", True).stderr)
    ignored = [path for path, default in defaults.items() if not path.startswith((*refused, WITHOUT_EFFECT)) and not is_handled(path, default)]
    assert not ignored, ignored
    print(f"check: {len(defaults)} values of {len(charts)} charts are followed or refused")


def values_of(machine: Machine, chart: Path) -> Object:
    """Lets Helm turn the values file of a chart into JSON."""
    helm, folder = machine.tools / "helm", machine.folder("values")
    (folder / "templates").mkdir()
    (folder / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "values", "version": "1.0.0"}))
    (folder / "values.yaml").write_text(run(helm, "show", "values", chart))
    (folder / "templates/all.yaml").write_text("{{ toJson .Values }}")
    return json.loads(run(helm, "template", folder).strip().splitlines()[-1])


def leaves(values: Object, prefix: str = "") -> Iterator[tuple[str, object]]:
    for name, value in values.items():
        if isinstance(value, dict) and value:
            yield from leaves(value, f"{prefix}{name}.")
        else:
            yield prefix + name, value


def changed(default: object) -> object:
    """Returns another value of the same type."""
    return {bool: not default, int: NUMBER, str: MARK, list: [MARK]}.get(type(default), {MARK: MARK})
