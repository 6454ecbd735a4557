"""The clients of other languages: how each is installed below `target`, started, and what it lacks."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from install import install
from java import Kafka
from scenario import Failure, Program, Scenario
from waiting import TooLate

HERE = os.path.dirname(os.path.abspath(__file__))
EVERY_CODEC = ["none", "gzip", "snappy", "lz4", "zstd"]


@dataclass
class Client:
    """`lacks` names what the client has no call for; everything else is demanded of it. Members take the
    assignors in turn; `consumer` is the protocol of KIP-848, where the broker assigns."""

    name: str
    language: str
    program: list
    member: list = None  # the program of members, where it is another
    codecs: list = field(default_factory=lambda: EVERY_CODEC)
    assignor: list = field(default_factory=list)
    groups: bool = True
    lacks: set = field(default_factory=set)
    unreadable: tuple = ()  # cases of `prepared.py` that it cannot read from Apache Kafka either


CLIENTS = [
    Client("confluent-kafka", "python", ["confluent.py"]),
    Client("confluent-kafka-cooperative", "python", ["confluent.py"], assignor=["cooperative-sticky"]),
    Client("java-range", "java", ["Client"], assignor=["RangeAssignor"]),
    Client("java-round-robin", "java", ["Client"], assignor=["RoundRobinAssignor"]),
    Client("java-sticky", "java", ["Client"], assignor=["StickyAssignor"]),
    Client("java-cooperative", "java", ["Client"], assignor=["CooperativeStickyAssignor"]),
    Client("java-848", "java", ["Client"], assignor=["consumer"]),
    Client("java-migrating", "java", ["Client"], assignor=["CooperativeStickyAssignor", "consumer"]),
    Client("confluent-kafka-848", "python", ["confluent.py"], assignor=["consumer"]),
    Client("confluent-kafka-migrating", "python", ["confluent.py"], assignor=["range", "consumer"]),
    Client("kcat", "python", ["confluent.py"], member=["kcat_member.py"]),
    Client("kafka-python", "python", ["kafka_python.py"], lacks={"transactions"}),
    Client("aiokafka", "python", ["aio.py"], lacks={"deletion of groups"}),
    Client("franz-go", "go", ["franz"], assignor=["cooperative-sticky"]),
    Client("franz-go-range", "go", ["franz"], assignor=["range"]),
    Client("sarama", "go", ["sarama"], assignor=["range"]),
    Client("sarama-newest", "go", ["sarama", "SARAMA_VERSION=4.1.0"], assignor=["sticky"]),
    Client(
        "kafka-go", "go", ["segmentio"], assignor=["range"], lacks={"transactions", "read_committed"},
        unreadable=("emptied batches",),  # it panics: "markRead: negative count"
    ),
    Client("kafkajs", "node", ["kafkajs.js"]),
    Client(
        "platformatic", "node", ["platformatic.js"],
        codecs=EVERY_CODEC[:-1],  # zstd needs Node 22
        lacks={"transactions"},
    ),
    Client(
        "rskafka", "rust", [], groups=False, lacks={"config", "at", "alter"},
        unreadable=("emptied batches", "aborted transactions"),  # it cannot parse a transaction marker
    ),
]

# --quick leaves out most variants of a library, and rskafka, which takes minutes to build.
QUICK = {
    "confluent-kafka", "confluent-kafka-migrating", "java-cooperative", "java-848", "kcat", "kafka-python",
    "aiokafka", "franz-go", "sarama", "kafka-go", "kafkajs", "platformatic",
}


class Python:
    """Packages in a folder of their own, found by PYTHONPATH."""

    def __init__(self, target):
        self.packages = os.path.join(target, "interop", "python")
        requirements = os.path.join(HERE, "python", "requirements.txt")
        install(
            self.packages,
            requirements,
            [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
            + ["--root-user-action=ignore", "--target", self.packages, "--requirement", requirements],
        )

    def command(self, program):
        return [sys.executable, os.path.join(HERE, "python", *program)]

    def environment(self):
        return {"PYTHONPATH": self.packages, "PYTHONDONTWRITEBYTECODE": "1"}


class Java:
    """Compiled against the jars of Kafka's tools, which bring the client and a JSON library."""

    def __init__(self, target):
        self.java = Kafka(target).java

    def command(self, program):
        return [*self.java, *program]

    def environment(self):
        return {}


class Go:
    """Programs built from the modules that go.mod names."""

    def __init__(self, target):
        self.folder = os.path.join(target, "interop", "go")
        os.makedirs(self.folder, exist_ok=True)
        # The programs run for seconds: optimisation and debug information cost more than they save.
        quick = ["-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-buildvcs=false"]
        build = ["env", "CGO_ENABLED=0", "go", "build", *quick, "-o", self.folder, "./..."]
        subprocess.run(build, cwd=os.path.join(HERE, "go"), check=True, timeout=900)

    def command(self, program):
        name, *variables = program
        return ["env", *variables, os.path.join(self.folder, name)]

    def environment(self):
        return {}


class Node:
    """A copy of the folder, since packages are looked for beside the program."""

    def __init__(self, target):
        self.folder = os.path.join(target, "interop", "node")
        shutil.copytree(os.path.join(HERE, "node"), self.folder, dirs_exist_ok=True)
        lock = os.path.join(HERE, "node", "package-lock.json")
        quiet = ["--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]
        install(self.folder, lock, ["npm", "ci", "--prefix", self.folder, *quiet])

    def command(self, program):
        return ["node", os.path.join(self.folder, *program)]

    def environment(self):
        return {}


class Rust:
    def __init__(self, target):
        self.folder = os.path.join(target, "interop", "rust")
        manifest = os.path.join(HERE, "rust", "Cargo.toml")
        build = ["cargo", "build", "--quiet", "--locked", "--manifest-path", manifest]
        subprocess.run([*build, "--target-dir", self.folder], check=True, timeout=900)

    def command(self, program):
        return [os.path.join(self.folder, "debug", "ringmain-interop"), *program]

    def environment(self):
        return {}


LANGUAGES = {"go": Go, "java": Java, "node": Node, "python": Python, "rust": Rust}


def chosen(names):
    return [client for client in CLIENTS if not names or {client.name, client.language} & names]


def install_all(target, names=frozenset()):
    for language in sorted({client.language for client in chosen(names)}):
        LANGUAGES[language](target)


def prepare_topic(bootstrap, python, omitted):
    """Writes the topic of `prepared.py` and returns its name."""
    topic = f"prepared-{uuid.uuid4()}"
    environment = {**os.environ, **python.environment()}
    environment["PYTHONPATH"] += os.pathsep + HERE
    command = [*python.command(["prepare.py"]), bootstrap, topic, *omitted]
    subprocess.run(command, env=environment, check=True, timeout=600)
    return topic


def run_all(bootstrap, target, names, records, sabotage=None, at_once=4):
    """Runs the clients' scenarios, some at a time; returns how many passed and how many failed.

    With a sabotage a client passes if what it does is found to be wrong."""
    clients = chosen(names)
    if sabotage == "commit":
        clients = [client for client in clients if client.groups]
    languages = {name: LANGUAGES[name](target) for name in sorted({client.language for client in clients})}
    python, variants = Python(target), {client.unreadable for client in clients}
    with ThreadPoolExecutor() as pool:
        topics = dict(zip(variants, pool.map(lambda it: prepare_topic(bootstrap, python, it), variants)))

    def run(client):
        prepared = topics[client.unreadable]
        with tempfile.TemporaryFile("w+") as log:
            return run_one(bootstrap, client, languages[client.language], prepared, records, sabotage, log)

    with ThreadPoolExecutor(at_once) as pool:
        passed = sum(pool.map(run, clients))
    return passed, len(clients) - passed


def run_one(bootstrap, client, language, prepared, records, sabotage, log):
    environment = {**os.environ, **language.environment()}

    def start(*words):
        program = client.member if words and client.member else client.program
        return Program([*language.command(program), bootstrap, *words], environment, log)

    started = time.monotonic()
    name = f"{client.name}-{os.getpid()}-{int(time.time())}"
    try:
        found = Scenario(client, start, name, prepared, records, sabotage).run()
        passed = not sabotage
    except Failure as failure:
        found, passed = failure, bool(sabotage)
    except TooLate as failure:
        found, passed = failure, False
    except Exception:
        found, passed = traceback.format_exc(), False
    print(f"  {client.name}: {found} ({time.monotonic() - started:.1f} s)", flush=True)
    for case in client.unreadable:
        print(f"    SKIPPED {case}: {client.name} cannot read them from Apache Kafka either", flush=True)
    if not passed:
        log.seek(0)
        print("".join(f"    {line}" for line in log.readlines()[-30:]), end="", flush=True)
    return passed
