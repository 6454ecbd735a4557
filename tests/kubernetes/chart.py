"""Helm, and the checks of the chart that start nothing."""

import json
import os
import shutil
import subprocess
import tomllib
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
    ({"external": {"enabled": True, "type": "LoadBalancer"}}, "external.hosts or external.domain"),
    ({"external": {"enabled": True, "hosts": ["a.example.com"]}}, "each of the 3 brokers"),
    ({"seccomp": {"type": "RuntimeDefault"}}, "Unconfined"),
]


def helm(*words: str | Path, values: dict) -> subprocess.CompletedProcess:
    program = shutil.which("helm") or TARGET / "helm/bin/helm"
    if not Path(program).exists():
        assert shutil.which("micromamba"), (
            "install Helm, or micromamba, which then installs it from conda-forge"
        )
        create = ["micromamba", "create", "--quiet", "--yes", "--prefix", TARGET / "helm"]
        subprocess.run([*create, "--channel", "conda-forge", "kubernetes-helm"], check=True)
    command = [program, *words, CHART, "--namespace", NAMESPACE, "--values", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)


def render(values: dict, release: str = RELEASE) -> dict[tuple[str, str], dict]:
    """The objects by kind and name."""
    done = helm("template", release, values=values)
    assert done.returncode == 0, done.stderr
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(done.stdout) if it}


def selects(selector: dict, labels: dict) -> bool:
    return selector.items() <= labels.items()


def check() -> None:
    for values in ({}, {"brokers": {"replicas": 1}}, {"external": {"enabled": True}}, SECURED, EVERYTHING):
        done = helm("lint", "--strict", values=values)
        assert done.returncode == 0, f"{values}: {done.stdout}{done.stderr}"
    for values, reason in REFUSED:
        done = helm("template", RELEASE, values=values)
        assert done.returncode != 0 and reason in done.stderr, f"{values}: {done.stderr}"

    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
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
