"""Measures what TLS and ACLs cost, and prints a Markdown table of ratios within rounds.

    benches/peers/run security --binary target/release/ringmain --baseline OLDER_BINARY
    benches/peers/run security --only acls,idle

    tls        broker CPU per GB over TLS, against Apache Kafka with a warm JVM
    epoll      throughput and CPU over TLS on epoll, against the default I/O backend
    acls       throughput with 10,000 ACLs, against no authorizer
    plaintext  throughput and CPU against --baseline; left out without one
    storm      a paced producer's p99 during a storm of RSA-2048 handshakes, against none
    idle       resident memory per idle TLS connection

Brokers run on one core and the load on another. Needs java, mvn, pip and openssl.
"""

import argparse
import contextlib
import importlib
import json
import os
import resource
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from clients import Python
from loads import Load
from measuring import TARGET, Broker, Failed, Server, build, environment, is_quiet, progress, spread
from secured.probes import answers_request
from systems import KAFKA_JVM, Kafka, System, Tools
from tls import Tls

Run = dict[str, Any]
Measure = Callable[[System], Run]
PARTS = ("tls", "epoll", "acls", "plaintext", "storm", "idle")
SINGLE = "--batch-bytes 1 --connections 16"
MEDIUM = "--batch-bytes 16KiB --connections 16"
LARGE = "--batch-bytes 1000000 --connections 8"
PACED = "--batch-bytes 1 --connections 4 --rate 1000"
ACLS = 10_000
IDLE_CONNECTIONS = 3000
FIGURES: dict[str, Callable[[Run], float]] = {
    "CPU-s/GB": lambda run: run["cpu_seconds_per_gigabyte"],
    "MB/s": lambda run: run["megabytes_per_second"],
    "p99 in ms": lambda run: run["latency_ms"]["p99"],
}


class Comparison:
    def __init__(self, options: argparse.Namespace, tools: Tools, directory: Path):
        self.options, self.tools, self.directory = options, tools, directory
        self.load = Load(options.load_core)
        self.rows: list[str] = []
        self.notes: list[str] = []
        self.stores = Tls(directory)
        self.tls_settings, self.tls_options = self.stores.single_node_settings(), self.stores.client_options

    @contextlib.contextmanager
    def running(self, name: str, server: Server, has_tls: bool) -> Iterator[System]:
        """It runs only while it is `awake`."""
        try:
            server.process.send_signal(signal.SIGSTOP)
            yield System(name, server, self.tools, client_options=self.tls_options if has_tls else ())
        finally:
            server.process.kill()
            server.process.wait()

    def ringmain(
        self, name: str, settings: Mapping[str, str], binary: Path | None = None
    ) -> contextlib.AbstractContextManager[System]:
        home = Path(tempfile.mkdtemp(dir=self.directory)) / "data"
        quoted = {key: json.dumps(value) for key, value in settings.items()}
        server = Broker(binary or self.tools.ringmain, home, self.options.broker_core, quoted)
        return self.running(name, server, "ssl.keystore.location" in settings)

    def bench(self, system: System, kind: str, topic: str, shape: str) -> Run:
        length = ["--warm-up-seconds", "0.5", "--seconds", str(self.options.seconds)]
        return self.load.bench(system, kind, topic, *shape.split(), *length)

    def producing(self, shape: str) -> Measure:
        def measure(system: System) -> Run:
            with system.topic(8) as topic:
                return self.bench(system, "produce", topic, shape)

        return measure

    def consume(self, system: System) -> Run:
        with system.topic(8) as topic:
            self.load.bench(system, "produce", topic, "--connections", "4", "--bytes", "192MiB")
            return self.bench(system, "consume", topic, "--connections 4 --fetch-bytes 1MiB")

    def take(self, what: str, system: System, measure: Measure) -> Run:
        progress(f"{what}: {system.name}")
        with system.awake():
            run = measure(system)
            os.sync()
        self.keep({"cell": what, "system": system.name} | run)
        return run

    def keep(self, line: Run) -> None:
        with open(self.options.json, "a", encoding="utf-8") as file:
            file.write(json.dumps(line) + "\n")

    def alternate(self, what: str, sides: list[tuple[System, Measure]], *figures: str) -> list[Run]:
        """Adds a row for each figure: the first side against the second. Returns the first side's runs."""
        runs: dict[int, list[Run]] = defaultdict(list)
        for number in range(self.options.repeats):
            for side in (0, 1) if number % 2 else (1, 0):
                runs[side].append(self.take(what, *sides[side]))
        disturbed = sum(not is_quiet(run) for run in runs[0] + runs[1])
        for figure in figures:
            ours, theirs = ([FIGURES[figure](run) for run in runs[side]] for side in (0, 1))
            ratios = [first / second for first, second in zip(ours, theirs, strict=True)]
            cells = [what, figure, spread(ours, 2), spread(theirs, 2), spread(ratios, 3), str(disturbed)]
            self.rows.append(f"| {' | '.join(cells)} |")
        return runs[0]

    def tls_loads(self) -> dict[str, Measure]:
        return {
            "produce 16 KiB batches": self.producing(MEDIUM),
            "produce 1 MB batches": self.producing(LARGE),
            "consume": self.consume,
        }

    def epoll(self) -> None:
        with (
            self.ringmain("epoll", self.tls_settings | {"ringmain.io.backend": "epoll"}) as epoll,
            self.ringmain("ringmain", self.tls_settings) as default,
        ):
            for name, measure in self.tls_loads().items():
                sides = [(epoll, measure), (default, measure)]
                self.alternate(f"TLS, {name}, on epoll", sides, "MB/s", "CPU-s/GB")

    def tls(self) -> None:
        loads = self.tls_loads()
        settings = self.tls_settings | {"inter.broker.listener.name": "PLAINTEXT"}
        server = Kafka(self.tools, self.options.broker_core, KAFKA_JVM, settings)
        with (
            contextlib.closing(server),
            self.running("kafka", server, has_tls=True) as kafka,
            self.ringmain("ringmain", self.tls_settings) as ringmain,
        ):
            for _ in range(self.options.warm_up_rounds):
                for name, measure in loads.items():
                    self.take(f"warm-up, {name}", kafka, measure)
            for name, measure in loads.items():
                sides = [(ringmain, measure), (kafka, measure)]
                self.alternate(f"TLS, {name}, against Kafka", sides, "CPU-s/GB", "MB/s")

    def acls(self) -> None:
        settings = {
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            # For creating the ACLs. The measured topics have some, so this does not apply to them.
            "allow.everyone.if.no.acl.found": "true",
        }
        with self.ringmain("ACLs", settings) as guarded, self.ringmain("no authorizer", {}) as unguarded:
            with guarded.awake():
                create_acls(guarded.server.address)
            sides = [(system, self.producing(SINGLE)) for system in (guarded, unguarded)]
            self.alternate(f"{ACLS:,} ACLs, single records, against none", sides, "MB/s", "CPU-s/GB")

    def plaintext(self) -> None:
        loads = {
            "produce single records": self.producing(SINGLE),
            "produce 16 KiB batches": self.producing(MEDIUM),
        }
        with (
            self.ringmain("ringmain", {}) as new,
            self.ringmain("baseline", {}, self.options.baseline) as old,
        ):
            for name, measure in (loads | {"consume": self.consume}).items():
                sides = [(new, measure), (old, measure)]
                self.alternate(f"Plaintext, {name}, against the baseline", sides, "MB/s", "CPU-s/GB")

    def storm(self) -> None:
        calm = self.producing(PACED)

        def stormy(system: System) -> Run:
            program = [sys.executable, str(Path(__file__).with_name("handshakes.py")), system.server.address]
            # At idle priority, so that it delays the paced client only in the broker.
            command = [*self.load.pinned, "chrt", "--idle", "0", *program]
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as storm:
                assert storm.stdout
                storm.stdout.readline()
                started, spent = time.monotonic(), system.server.cpu_seconds()
                run = calm(system)
                share = (system.server.cpu_seconds() - spent) / (time.monotonic() - started)
                result = storm.communicate()[0]
            if storm.returncode != 0:
                raise Failed("the storm of handshakes failed; see above")
            # The storm's own CPU time is not a disturbance.
            return run | {"handshakes": float(result), "broker_share": share, "foreign_cpu_share": 0}

        with self.ringmain("ringmain", self.tls_settings) as system:
            what = "1,000 records/s in a storm of handshakes, against none"
            runs = self.alternate(what, [(system, stormy), (system, calm)], "p99 in ms")
        rate, share = (spread([run[key] for run in runs], 2) for key in ("handshakes", "broker_share"))
        self.notes.append(f"The storm made {rate} handshakes a second; the broker used {share} of its core.")

    def idle(self) -> None:
        context = ssl.create_default_context(cafile=self.stores.authority.certificate)

        def measure(system: System) -> Run:
            host, port = system.server.address.split(":")
            resident = []
            with contextlib.ExitStack() as stack:
                # The first ones pay for what is allocated once.
                for count in (100, IDLE_CONNECTIONS):
                    for _ in range(count):
                        plain = socket.create_connection((host, int(port)), 30)
                        stream = stack.enter_context(context.wrap_socket(plain, server_hostname=host))
                        if not answers_request(stream):
                            raise Failed("the broker closed a connection")
                    time.sleep(1)
                    resident.append(system.server.resident_bytes())
            return {"kib": (resident[1] - resident[0]) / IDLE_CONNECTIONS / 1024}

        with self.ringmain("ringmain", self.tls_settings) as system:
            kib = self.take("idle connections", system, measure)["kib"]
        what = f"{IDLE_CONNECTIONS:,} idle TLS connections, after one request"
        self.rows.append(f"| {what} | resident KiB each | {kib:.1f} | | | |")

    def markdown(self) -> str:
        head = "| Measurement | Figure | Measured | Compared with | Ratio | Disturbed runs |"
        return "\n".join([head, "|---" * 6 + "|", *self.rows, "", *self.notes])


def create_acls(address: str) -> None:
    """Half are prefixed. A hundred cover the measured topics, and the last of those admits the load."""
    admin = importlib.import_module("confluent_kafka.admin")

    def acl(name: str, is_prefixed: bool, user: str) -> object:
        pattern = admin.ResourcePatternType.PREFIXED if is_prefixed else admin.ResourcePatternType.LITERAL
        rights = admin.AclOperation.ALL, admin.AclPermissionType.ALLOW
        return admin.AclBinding(admin.ResourceType.TOPIC, name, pattern, f"User:{user}", "*", *rights)

    acls = [acl(f"peers-x{it}", it % 2 == 0, f"user-{it % 500}") for it in range(ACLS - 100)]
    acls += [acl("peers-", True, user) for user in [*(f"user-{it}" for it in range(99)), "ANONYMOUS"]]
    client = admin.AdminClient({"bootstrap.servers": address})
    for first in range(0, ACLS, 1000):
        for future in client.create_acls(acls[first : first + 1000]).values():
            future.result()


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="run security", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--binary", type=Path, help="measure this ringmain instead of building one")
    parser.add_argument("--baseline", type=Path, help="an older ringmain, for the part plaintext")
    parser.add_argument("--only", help=f"parts [{','.join(PARTS)}]")
    parser.add_argument("--repeats", type=int, default=4, help="rounds [4]")
    parser.add_argument("--seconds", type=float, default=2, help="length of a run [2]")
    parser.add_argument("--warm-up-rounds", type=int, default=6, help="of each load on Kafka [6]")
    parser.add_argument("--broker-core", default="0", help="[0]")
    parser.add_argument("--load-core", default="1", help="[1]")
    parser.add_argument(
        "--json", type=Path, metavar="FILE", help="raw file [target/peers/security-TIME.jsonl]"
    )
    options = parser.parse_args(arguments)
    possible = [part for part in PARTS if part != "plaintext" or options.baseline]
    options.only = options.only.split(",") if options.only else possible
    if not set(options.only) <= set(possible):
        parser.error(f"--only: the parts are {', '.join(PARTS)}, and plaintext needs --baseline")
    if options.repeats < 1:
        parser.error("--repeats must be at least 1")
    return options


def main(arguments: list[str]) -> None:
    options = parse_options(arguments)
    target = TARGET.resolve() / "peers"
    target.mkdir(parents=True, exist_ok=True)
    options.json = options.json or target / time.strftime("security-%Y%m%dT%H%M%S.jsonl", time.gmtime())
    tools = Tools((options.binary or build()).resolve(), target)
    tools.install(with_client=False)
    sys.path.append(Python(str(target.parent)).packages)
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    progress(f"raw data: {options.json}")
    failed = []
    with tempfile.TemporaryDirectory(dir=target, ignore_cleanup_errors=True) as directory:
        comparison = Comparison(options, tools, Path(directory))
        comparison.keep({"environment": environment(tools.ringmain) | {"kafka": tools.kafka_version()}})
        try:
            for part in options.only:
                try:
                    getattr(comparison, part)()
                except Failed as failure:
                    progress(f"  {failure}")
                    failed.append(part)
        finally:
            print(comparison.markdown())
    if failed:
        raise Failed(f"failed parts: {', '.join(failed)}")
