"""Clients of the schema registry. Each is started as `PROGRAM BOOTSTRAP URL...`, with every node's URL.

A program changes the registry at the first URL and reads it at the last. It prints a line for each of its
checks, and exits with 0 if all have passed. Programs run one at a time, since they change global settings.
`RINGMAIN_BINARY` has the commands.
"""

import os
import subprocess
import time

from broker import Broker
from clients import LANGUAGES
from nodes import Cluster

PROGRAMS = {
    "confluent-kafka-registry": ("python", "confluent_registry.py"),
    "confluent-kafka-commands": ("python", "confluent_commands.py"),
    "franz-go-registry": ("go", "franzregistry"),
}


def run_registry(broker: Broker | Cluster, target: str, names: set[str]) -> list[bool]:
    """Whether each of the named programs has passed."""
    results = []
    for name, (language, program) in PROGRAMS.items():
        if names and not {name, language} & names:
            continue
        if broker.foreign:
            print(f"  SKIPPED {name}: this broker has no schema registry", flush=True)
            continue
        runner = LANGUAGES[language](target)
        started = time.monotonic()
        done = subprocess.run(
            [*runner.command([program]), broker.bootstrap, *broker.registry_urls()],
            env=os.environ | runner.environment() | {"RINGMAIN_BINARY": os.path.abspath(broker.binary)},
            capture_output=True,
            text=True,
            timeout=600,
        )
        results.append(done.returncode == 0)
        outcome = f"{len(done.stdout.splitlines())} checks" if results[-1] else "FAILED"
        print(f"  {name}: {outcome} ({time.monotonic() - started:.1f} s)", flush=True)
        if not results[-1]:
            print(done.stdout, done.stderr, sep="", end="", flush=True)
    return results
