"""Kafka Connect and MirrorMaker 2, exactly once through kills, with the properties that the manual gives."""

import json
import os
import subprocess
import tempfile
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import kcat
from apps import App, properties
from broker import reserve_port
from java import Kafka, create
from migration import Move
from scenario import check
from waiting import wait_for

DOCS = Path(__file__).resolve().parents[2] / "docs"
WORKER = {"plugin.discovery": "service_load", "scheduled.rebalance.max.delay.ms": 0}
# Transactions stay open for a while, so that a kill can fall into one.
SLOW_COMMITS = {"transaction.boundary": "interval", "transaction.boundary.interval.ms": 5000}
KILLS_MAX = 10


class Worker(App):
    """It ends by a kill, since its shutdown can hang: see ConnectWorker.java."""

    def __init__(self, kafka: Kafka, folder: Path, *words: str):
        self.arguments = (kafka, folder, *words)
        super().__init__(*self.arguments)

    def __exit__(self, failure: object, *_: object) -> None:
        if failure is None:
            self.end()
        else:
            self.kill()

    def end(self) -> None:
        self.process.kill()
        self.process.communicate()
        self.log.close()

    def crash(self) -> None:
        self.end()
        super().__init__(*self.arguments)


def documented(page: str, heading: str) -> dict[str, str]:
    """The first properties below the heading."""
    section = (DOCS / page).read_text().split(f"# {heading}\n")[1]
    lines = section.split("```properties\n")[1].split("```")[0].splitlines()
    return dict(line.split("=", 1) for line in lines if not line.startswith("#"))


def copy_through_kills(
    broker: Any,
    worker: Worker,
    write: Callable[[], object],
    wanted: Callable[[], Any],
    copied: Callable[[str], Any],
) -> None:
    """`wanted` lists what `write` has written, and `copied` what a consumer with an isolation level gets."""

    def count() -> int:
        return len(copied("read_uncommitted"))

    def write_and_kill(kill: Callable[[], None]) -> None:
        before = count()
        write()
        wait_for(lambda: count() > before, "the start of the copy")
        kill()
        write()
        wait_for(lambda: len(copied("read_committed")) >= len(wanted()), "the copy")
        assert copied("read_committed") == wanted(), "each record is copied once, in order"

    write_and_kill(broker.crash)
    aborted = count() - len(wanted())
    for _ in range(KILLS_MAX):
        write_and_kill(worker.crash)
        if count() - len(wanted()) > aborted:
            return
    raise AssertionError("no kill of the worker fell into a transaction")


def distributed(broker: Any, kafka: Kafka) -> None:
    """A distributed worker copies lines from a file to a topic exactly once, and from there to a file."""
    with tempfile.TemporaryDirectory(dir=os.path.dirname(kafka.jars)) as name, reserve_port() as port:
        folder, topic = Path(name), f"distributed-{os.getpid()}"
        source, sink = folder / "from", folder / "to"
        source.touch()
        sink.touch()
        create(kafka, ["--bootstrap-server", broker.bootstrap], topic)
        url = f"http://127.0.0.1:{port.getsockname()[1]}"
        settings = {
            **documented("compatibility.md", "Kafka Connect"),
            **WORKER,
            "bootstrap.servers": broker.bootstrap,
            "listeners": url,
            "offset.storage.partitions": 1,
            "status.storage.partitions": 1,
            # The sink's group waits so long for a killed worker.
            "consumer.session.timeout.ms": 10_000,
        }
        for key in ["group.id", "config.storage.topic", "offset.storage.topic", "status.storage.topic"]:
            settings[key] += f"-{os.getpid()}"
        connectors = {
            "Source": {
                "file": str(source),
                "topic": topic,
                "exactly.once.support": "required",
                **SLOW_COMMITS,
            },
            "Sink": {"file": str(sink), "topics": topic},
        }
        written: list[str] = []

        def write() -> None:
            lines = [f"line {len(written) + number}" for number in range(200)]
            written.extend(lines)
            with source.open("a") as file:
                file.write("".join(f"{line}\n" for line in lines))

        def copied(isolation: str) -> list[str]:
            words = ["-C", "-t", topic, "-e", "-q", "-X", f"isolation.level={isolation}"]
            return kcat.kcat(broker.bootstrap, *words, stdout=subprocess.PIPE).stdout.decode().splitlines()

        main = "org.apache.kafka.connect.cli.ConnectDistributed"
        with Worker(kafka, folder, main, properties(folder, "worker", settings)) as worker:
            for kind, config in connectors.items():
                config["connector.class"] = f"org.apache.kafka.connect.file.FileStream{kind}Connector"
                put_connector(url, f"{topic}-{kind}", config)
            copy_through_kills(broker, worker, write, lambda: written, copied)
            wait_for(lambda: list(dict.fromkeys(sink.read_text().splitlines())) == written, "the sink")
        print(f"  Kafka Connect, distributed: {len(written)} lines exactly once through kills")


def put_connector(url: str, name: str, config: dict[str, object]) -> None:
    """A worker refuses requests while it starts or rebalances."""
    body, headers = json.dumps(config).encode(), {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{url}/connectors/{name}/config", body, headers, method="PUT")
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    errors = []

    def is_accepted() -> bool:
        try:
            direct.open(request, timeout=120).close()
        except OSError as error:
            errors.append(error)
            return False
        return True

    wait_for(is_accepted, lambda: f"the connector {name}: {errors[-1]}")


def mirror_maker(move: Move, folder: Path) -> None:
    """From Ringmain to Kafka. Aborted transactions on both sides make the offsets differ."""
    ringmain, kafka = move.target, move.source
    topics = ["checkpoints.topic", "offset-syncs.topic", "config.storage", "offset.storage", "status.storage"]
    intervals = ["refresh.groups", "emit.checkpoints", "sync.group.offsets"]
    configs = ["--config", "retention.ms=86400000", "--config", "ringmain.rebalance.enable=false"]
    move.ringmain(ringmain, "topic", "create", "paid", "--partitions", 1, *configs)

    def write() -> None:
        for commit in [False, True]:
            move.transact(ringmain, "payer", commit)

    def records(at: Any, isolation: str = "read_committed") -> list[Any]:
        return move.read(at, "paid", isolation)["0"]["records"]

    def contents(at: Any, isolation: str = "read_committed") -> list[Any]:
        """Keys, values, timestamps and headers."""
        return [it[1:] for it in records(at, isolation)]

    def consume(at: Any, group: str, count: int) -> list[int]:
        config = {"group.id": group, "isolation.level": "read_committed"}
        return [
            int(it.split()[1]) for it in move.ask(at, "consume", topic="paid", count=count, config=config)
        ]

    def committed(group: str) -> int:
        return int(move.ask(kafka, "committed", group=group).get("paid-0", "-1").split()[0])

    with reserve_port() as port:
        settings = {
            **documented("migration.md", "Back to Kafka with MirrorMaker"),
            **{f"kafka.{key}": value for key, value in WORKER.items()},
            **{f"ringmain->kafka.{key}": value for key, value in SLOW_COMMITS.items()},
            **{f"{it}.replication.factor": 1 for it in topics},
            **{f"{it}.interval.seconds": 1 for it in intervals},
            "replication.factor": 1,
            "offset.storage.partitions": 1,
            "status.storage.partitions": 1,
            "ringmain.bootstrap.servers": ringmain.bootstrap,
            "kafka.bootstrap.servers": kafka.bootstrap,
            "listeners": f"http://127.0.0.1:{port.getsockname()[1]}",
        }
        main = "org.apache.kafka.connect.mirror.MirrorMaker"
        words = [main, properties(folder, "mirror-maker", settings), "--clusters", "kafka"]
        with Worker(move.kafka, folder, *words) as worker:
            wait_for(lambda: "paid" in move.ringmain(kafka, "topic", "list").split(), "the topic at Kafka")
            copy_through_kills(
                ringmain, worker, write, lambda: contents(ringmain), lambda it: contents(kafka, it)
            )
            offsets = [it[0] for it in records(kafka)]
            assert offsets != [it[0] for it in records(ringmain)], "the offsets need a translation"
            print(f"  {len(offsets)} records exactly once through kills")

            unread = 30
            consume(ringmain, "finished", len(offsets))
            consume(ringmain, "behind", len(offsets) - unread)
            wait_for(lambda: committed("finished") > offsets[-1], "the offset of the finished group")
            wait_for(lambda: committed("behind") > 0, "the offset of the group that is behind")

    assert "86400000" in move.ringmain(kafka, "topic", "describe", "paid", "--json"), "the topic's settings"
    move.produce(kafka, "paid", 10)
    new = [it[0] for it in records(kafka)][len(offsets) :]
    check(consume(kafka, "finished", 10), new, "what the finished group reads at Kafka")
    position = committed("behind")
    rest = [it for it in offsets + new if it >= position]
    assert len(rest) >= unread + len(new), "the group that is behind skips nothing"
    check(consume(kafka, "behind", len(rest)), rest, "what the group that is behind reads at Kafka")
    assert "mm2" not in move.ringmain(ringmain, "topic", "list"), "MirrorMaker writes nothing to Ringmain"
    again = len(rest) - unread - len(new)
    print(f"  groups resume at Kafka; the one that was behind reads {again} records again")
