"""Helm, and the checks of the chart that start nothing."""

import json
import os
import re
import shutil
import subprocess
import tempfile
import tomllib
from copy import deepcopy
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
CHART = ROOT / "packaging/helm/ringmain"
RELEASE, NAMESPACE = "events", "prod"
NAME = f"{RELEASE}-ringmain"

SECURED = {"tls": {"secretName": "tls"}, "sasl": {"secretName": "sasl"}}
EVERYTHING = SECURED | {
    "controllers": {"enabled": True, "tolerations": [{"key": "quorum", "operator": "Exists"}]},
    "brokers": {"replicas": 5, "rackLabel": "topology.kubernetes.io/zone", "nodeSelector": {"disk": "nvme"}},
    "external": {"enabled": True, "type": "LoadBalancer", "domain": "kafka.example.com"},
    "schemaRegistry": {"enabled": True},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "image": {"pullSecrets": ["registry"]},
    "podLabels": {"tier": 1},
    "extraEnv": [{"name": "RINGMAIN_LOG", "value": "debug"}],
}
REFUSED = [
    ({"brokers": {"replicas": 2}}, "two voters"),
    ({"brokers": {"replicas": 0}}, "replicas"),
    ({"controllers": {"enabled": True, "replicas": 2}}, "replicas"),
    ({"replicaCount": 5}, "replicaCount"),
    ({"config": {"node.id": 7}}, "the chart manages node.id"),
    ({"brokers": {"config": {"log": {"dirs": "/data"}}}}, "the chart manages log.dirs"),
    ({"config": {"log.flush.interval.messages": 2**63 - 1}}, "quote the value"),
    ({"tls": {"clientAuth": "required"}}, "needs tls.secretName"),
    ({"admin": {"secured": True}}, "admin.secured needs"),
    (EVERYTHING | {"admin": {"secured": True}}, "set serviceMonitor.secretName"),
    ({"config": {"ringmain.admin.security.listener": "CLIENT"}}, "set admin.secured"),
    ({"external": {"enabled": True, "type": "LoadBalancer"}}, "external.hosts or external.domain"),
    ({"external": {"enabled": True, "hosts": ["a.example.com"]}}, "each of the 3 brokers"),
    ({"schemaRegistry": {"enabled": "yes"}}, "schemaRegistry"),
    (
        {"schemaRegistry": {"enabled": True}, "config": {"ringmain.schema.registry.listen": ":1"}},
        "the chart manages ringmain.schema.registry.listen",
    ),
    ({"seccomp": {"type": "Default"}}, "Unconfined"),
    ({"brokers": {"rackRequired": True}}, "needs brokers.rackLabel"),
    ({"brokers": {"storage": {"extraDisks": [{"name": "b"}, {"name": "b"}]}}}, "a name twice"),
    ({"brokers": {"storage": {"extraDisks": [{"name": "b,c"}]}}}, "extraDisks"),
    ({"brokers": {"storage": {"extraDisks": [{"name": "b"}], "drainedDisks": ["b"]}}}, "in both"),
]


def helm(*words: str | Path, values: dict, chart: Path = CHART) -> subprocess.CompletedProcess:
    program = shutil.which("helm") or TARGET / "helm/bin/helm"
    if not Path(program).exists():
        assert shutil.which("micromamba"), (
            "install Helm, or micromamba, which then installs it from conda-forge"
        )
        create = ["micromamba", "create", "--quiet", "--yes", "--prefix", TARGET / "helm"]
        subprocess.run([*create, "--channel", "conda-forge", "kubernetes-helm"], check=True)
    command = [program, *words, chart, "--namespace", NAMESPACE, "--values", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)


def render(values: dict, release: str = RELEASE) -> dict[tuple[str, str], dict]:
    """The objects by kind and name."""
    done = helm("template", release, values=values)
    assert done.returncode == 0, done.stderr
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(done.stdout) if it}


def selects(selector: dict, labels: dict) -> bool:
    return selector.items() <= labels.items()


def render_upgrade(installed: dict, values: dict, *words: str) -> subprocess.CompletedProcess:
    """`helm template` has no `lookup` and prints no notes, so this renders a copy that stands in for both."""
    found: dict[str, dict] = {}
    for (kind, name), it in installed.items():
        found.setdefault(kind, {})[name] = it
    with tempfile.TemporaryDirectory() as directory:
        copy = shutil.copytree(CHART, Path(directory) / "ringmain")
        (copy / "installed.json").write_text(json.dumps(found))
        helpers = copy / "templates/_helpers.tpl"
        lookup = r'lookup "[\w/]+" ("\w+") \.Release\.Namespace (\(.*?\)|\S+)'
        stand_in = r'dig \1 \2 dict (.Files.Get "installed.json" | fromJson)'
        helpers.write_text(re.sub(lookup, stand_in, helpers.read_text()))
        notes = 'notes: {{ include "ringmain/templates/NOTES.txt" . | toJson }}'
        (copy / "templates/notes.yaml").write_text(notes)
        return helm("template", RELEASE, *words, values=values, chart=copy)


def assert_upgrade(installed: dict, values: dict, refusal: str | None = None) -> None:
    done = render_upgrade(installed, values)
    assert refusal in done.stderr if refusal else done.returncode == 0, f"{values}: {done.stderr}"


def check_disks() -> None:
    def storage(**values: object) -> dict:
        return {"brokers": {"storage": {"className": "nvme"} | values}}

    def claim(name: str, size: str, class_name: str) -> dict:
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
        return {"metadata": {"name": name}, "spec": spec | {"storageClassName": class_name}}

    disks = [{"name": "b"}, {"name": "c", "size": "4Ti", "className": "hdd"}]
    installed = render(storage(extraDisks=disks))
    claims = [claim("data", "100Gi", "nvme"), claim("disk-b", "100Gi", "nvme"), claim("disk-c", "4Ti", "hdd")]
    assert installed["StatefulSet", NAME]["spec"]["volumeClaimTemplates"] == claims
    assert_upgrade(installed, storage(extraDisks=disks))
    assert_upgrade(installed, storage(), "would drop disk b")
    assert_upgrade(installed, storage(extraDisks=[*disks, {"name": "d"}]), "--cascade=orphan")
    del installed["StatefulSet", NAME]
    assert_upgrade(installed, storage(extraDisks=[disks[0], {"name": "d"}]), "would drop disk c")
    assert_upgrade(installed, storage(extraDisks=[disks[0], {"name": "d"}], drainedDisks=["c"]))


def check_upgrades() -> None:
    installed = render({})
    # Null removes a default, as --reuse-values does for the values that chart 0.2.0 lacked.
    reused = {
        "brokers": {"rackRequired": None, "storage": {"extraDisks": None, "drainedDisks": None}},
        "preStop": {"quorumTimeoutSeconds": None},
        "schemaRegistry": None,
        "updateStrategy": None,
    }
    assert render(reused) == installed
    assert render({"preStop": {"quorumTimeoutSeconds": 365 * 86400}}) == installed, "0.3.0's default"
    brokers = installed["StatefulSet", NAME]
    pod = brokers["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert {"name": "IO_BACKEND", "value": "io_uring"} in container["env"]
    hook = container["lifecycle"]["preStop"]["exec"]["command"]
    assert pod["terminationGracePeriodSeconds"] == sum(map(int, hook[2:])) + 120 == 3600
    assert container["livenessProbe"]["terminationGracePeriodSeconds"] == 720

    ready = {"spec": deepcopy(pod), "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    installed |= {("Pod", f"{NAME}-{it}"): ready for it in (1, 2)}
    assert_upgrade(installed, {})
    # Pods of chart 0.2.0, whether or not their template has been upgraded.
    ready["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"].pop()
    assert_upgrade(installed, {}, "updateStrategy=OnDelete")
    assert_upgrade(installed, {"updateStrategy": "OnDelete"})
    assert_upgrade(installed | {("Pod", f"{NAME}-0"): ready}, {})
    del installed["StatefulSet", NAME]
    assert_upgrade(installed, {}, "updateStrategy=OnDelete")


def check_rack_warning() -> None:
    zone = "topology.kubernetes.io/zone"
    for label, version, warns in ((zone, "1.34.3", True), (zone, "1.35.0", False), ("rack", "1.35.0", True)):
        done = render_upgrade({}, {"brokers": {"rackLabel": label}}, "--kube-version", version)
        assert done.returncode == 0, done.stderr
        assert ("does not copy the label" in done.stdout) == warns, f"{label} on {version}"


def check_schema_registry() -> None:
    on, off = render(EVERYTHING), render(EVERYTHING | {"schemaRegistry": {"enabled": False}})
    changed = {key for key in on if on[key] != off[key]}
    assert changed == {(kind, NAME) for kind in ("ConfigMap", "Service", "StatefulSet")}, changed
    assert "8081" not in json.dumps(
        [it["spec"]["ports"] for key, it in render({}).items() if "Service" in key]
    )
    settings = {"ringmain.schema.registry.listen=:8081", "ringmain.schema.registry.security.listener=CLIENT"}
    assert settings <= set(on["ConfigMap", NAME]["data"]["broker.properties"].splitlines())
    named = render({"schemaRegistry": {"enabled": True}, "config": {"ringmain.console.allowed.hosts": "own"}})
    properties = named["ConfigMap", NAME]["data"]["broker.properties"]
    assert f"ringmain.console.allowed.hosts=own,{NAME},{NAME}." in properties, properties
    (container,) = on["StatefulSet", NAME]["spec"]["template"]["spec"]["containers"]
    assert {"name": "registry", "containerPort": 8081} in container["ports"]
    assert {"name": "registry", "port": 8081, "targetPort": "registry"} in on["Service", NAME]["spec"][
        "ports"
    ]
    for values, scheme, warns in (
        ({}, "http", False),
        (SECURED, "https", False),
        ({"sasl": SECURED["sasl"]}, "http", True),
    ):
        notes = render_upgrade({}, values | {"schemaRegistry": {"enabled": True}}).stdout
        assert f"{scheme}://{NAME}.{NAMESPACE}.svc.cluster.local:8081" in notes, values
        assert ("sends the password itself" in notes) == warns, values


def check_allowed_hosts() -> None:
    suffixes = ("", f".{NAMESPACE}.svc", f".{NAMESPACE}.svc.cluster.local")
    services = {name + suffix for name in (NAME, f"{NAME}-nodes") for suffix in suffixes}
    for values, file, expected in (
        ({}, "broker.properties", services),
        (EVERYTHING, "broker.properties", services | {f"{NAME}.{NAMESPACE}"}),
        (EVERYTHING, "controller.properties", services),
    ):
        lines = render(values)["ConfigMap", NAME]["data"][file].splitlines()
        hosts = dict(it.split("=", 1) for it in lines)["ringmain.console.allowed.hosts"]
        assert set(hosts.split(",")) == expected, hosts


def check_secured_admin() -> None:
    common = {
        "admin": {"secured": True},
        "controllers": {"enabled": True},
        "serviceMonitor": {"enabled": True, "secretName": "scraper"},
    }
    for values, listener, members, has_certificate in (
        (SECURED, "CLIENT", {"basicAuth", "scheme", "tlsConfig"}, False),
        ({"sasl": SECURED["sasl"]}, "CLIENT", {"basicAuth"}, False),
        ({"tls": SECURED["tls"]}, "INTERNAL", {"scheme", "tlsConfig"}, True),
    ):
        objects = render(common | values)
        files = objects["ConfigMap", NAME]["data"]
        assert f"ringmain.admin.security.listener={listener}" in files["broker.properties"].splitlines()
        assert "admin.security" not in files["controller.properties"]
        brokers, controllers = objects["ServiceMonitor", NAME]["spec"]["endpoints"]
        assert brokers.keys() - controllers.keys() == members, brokers
        assert ("cert" in brokers.get("tlsConfig", {})) == has_certificate, brokers
        assert [it["relabelings"][0]["regex"] for it in (brokers, controllers)] == ["broker", "controller"]


def check() -> None:
    for values in ({}, {"brokers": {"replicas": 1}}, {"external": {"enabled": True}}, SECURED, EVERYTHING):
        done = helm("lint", "--strict", values=values)
        assert done.returncode == 0, f"{values}: {done.stdout}{done.stderr}"
    for values, reason in REFUSED:
        done = helm("template", RELEASE, values=values)
        assert done.returncode != 0 and reason in done.stderr, f"{values}: {done.stderr}"

    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == version, "update Chart.yaml"

    objects = render(EVERYTHING)
    for name in (NAME, f"{NAME}-controller"):
        labels = objects["StatefulSet", name]["spec"]["template"]["metadata"]["labels"]
        assert selects(objects["PodDisruptionBudget", name]["spec"]["selector"]["matchLabels"], labels)
        assert selects(objects["Service", f"{NAME}-nodes"]["spec"]["selector"], labels)
        assert selects(objects["Service", NAME]["spec"]["selector"], labels) == (name == NAME)
    monitor = objects["ServiceMonitor", NAME]["spec"]["selector"]["matchLabels"]
    scraped = [key for key, it in objects.items() if selects(monitor, it["metadata"]["labels"])]
    assert scraped == [("Service", f"{NAME}-nodes")], scraped

    config = {
        "log.retention.bytes": 2**40,
        "num": {"partitions": 6},
        "log.cleanup.policy": ["compact", "delete"],
    }
    lines = render({"config": config})["ConfigMap", NAME]["data"]["broker.properties"].splitlines()
    assert {f"log.retention.bytes={2**40}", "num.partitions=6", "log.cleanup.policy=compact,delete"} <= set(
        lines
    )

    three, five = (render({"brokers": {"replicas": it}})["StatefulSet", NAME]["spec"] for it in (3, 5))
    assert three["template"] == five["template"], "adding brokers restarts the others"
    # A StatefulSet appends 11 characters to its name for a label, which may have 63.
    assert all(len(name) <= 52 for _, name in render(EVERYTHING, release="r" * 53))

    restricted = json.dumps(list(render({"seccomp": {"type": "RuntimeDefault"}}).values()))
    assert not any(it in restricted for it in ("hostPath", "localhostProfile", '"IO_BACKEND"'))
    check_disks()
    check_upgrades()
    check_rack_warning()
    check_schema_registry()
    check_allowed_hosts()
    check_secured_admin()
