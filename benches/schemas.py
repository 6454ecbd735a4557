#!/usr/bin/env python3
"""Measures the schema registry on one node. Needs kcat.

load        the time and memory to load many versions, and the CPU of a look-up by id with many and with 100
flood       produce p99 at a fixed rate, alone and beside floods of registry requests
validation  the broker's CPU per record for topics with validation, without it, and without a registry

The broker and its registry share one core. The loads have the other, where a flood has the lowest priority.
"""

import argparse
import collections
import contextlib
import http.client
import itertools
import json
import multiprocessing
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path

sys.dont_write_bytecode = True

from measuring import TARGET, Broker, Failed, progress, run_json, spread  # noqa: E402

PARTS = ["load", "flood", "validation"]
FLOODS = ["none", "ids", "large ids", "unknown ids", "registrations", "large comparisons"]
FLOOD_CONNECTIONS = 8
LOOKUPS = 5000
SETTINGS = {"ringmain.schema.registry.listen": '"127.0.0.1:0"'}


def avro(name: str, fields: int) -> str:
    listed = [{"name": f"field_{it}", "type": ["null", "string"], "default": None} for it in range(fields)]
    return json.dumps({"type": "record", "name": "R", "doc": name, "fields": listed}, separators=(",", ":"))


class Registry:
    def __init__(self, admin: str | None):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{admin}/v1/status") as response:
            url = json.load(response)["schema_registry"]["url"]
        self.connection = http.client.HTTPConnection(url.removeprefix("http://"))

    def call(self, target: str, schema: str | None = None) -> int:
        """Posts the schema, if there is one. Returns the status."""
        body = json.dumps({"schema": schema}) if schema else None
        self.connection.request(
            "POST" if schema else "GET", target, body, {"Content-Type": "application/json"}
        )
        response = self.connection.getresponse()
        response.read()
        return response.status

    def expect(self, target: str, schema: str | None = None, status: int = 200) -> None:
        if (found := self.call(target, schema)) != status:
            raise Failed(f"{target} gives status {found}")


def flood(admin: str | None, kind: str, count: "Synchronized[int]") -> None:
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    registry, large = Registry(admin), avro("other", 5000)
    for number in itertools.count():
        name = f"{os.getpid()}-{number}"
        if kind in ("ids", "large ids"):
            registry.expect(f"/schemas/ids/{2 if kind == 'ids' else 1}")
        elif kind == "unknown ids":
            registry.expect("/schemas/ids/0", status=404)
        elif kind == "registrations":
            registry.expect(f"/subjects/{name}/versions", avro(name, 8))
        else:
            registry.expect("/compatibility/subjects/large/versions", large)
        with count.get_lock():
            count.value += 1


class Bench:
    def __init__(self, args: argparse.Namespace, home: Path):
        self.args, self.home = args, home
        cores = sorted(os.sched_getaffinity(0))
        if len(cores) < 2:
            raise Failed("it needs two cores")
        self.broker_core = str(cores[0])
        os.sched_setaffinity(0, cores[1:2])
        self.results: dict[str, list[float]] = collections.defaultdict(list)

    @contextlib.contextmanager
    def broker(self, name: str, has_registry: bool) -> Iterator[Broker]:
        broker = Broker(
            self.args.binary, self.home / name, self.broker_core, SETTINGS if has_registry else {}
        )
        try:
            yield broker
        finally:
            broker.stop(signal.SIGTERM)

    def create(self, broker: Broker, topic: str, *settings: str) -> None:
        options = [word for it in settings for word in ("-c", it)]
        command = [self.args.binary, "topic", "create", topic, "-p", "1", "-b", broker.address, *options]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def fill(self, name: str, versions: int) -> int:
        """Writes versions as Confluent's registry does, five to a subject. Returns their texts' size."""
        texts, lines = [avro(str(it), 8) for it in range(versions)], []
        for number, text in enumerate(texts):
            place = {"subject": f"topic-{number // 5}-value", "version": number % 5 + 1}
            key, value = (
                {"keytype": "SCHEMA"} | place | {"magic": 1},
                place | {"id": number + 1, "schema": text},
            )
            lines.append("\t".join(json.dumps(it, separators=(",", ":")) for it in (key, value)) + "\n")
        with self.broker(name, has_registry=False) as broker:
            self.create(broker, "_schemas", "cleanup.policy=compact")
            command = ["kcat", "-P", "-b", broker.address, "-t", "_schemas", "-K", "\t"]
            subprocess.run(command, input="".join(lines), text=True, check=True)
        return sum(map(len, texts))

    def load(self) -> None:
        sizes = {it: self.fill(f"load-{it}", it) for it in (100, self.args.versions)}
        for _, (versions, text_bytes) in itertools.product(range(self.args.rounds), sizes.items()):
            with self.broker(f"load-{versions}", has_registry=False) as broker:
                without = broker.resident_bytes()
            with self.broker(f"load-{versions}", has_registry=True) as broker:
                started, registry = time.monotonic(), Registry(broker.admin)
                while registry.call(f"/schemas/ids/{versions}") != 200:
                    time.sleep(0.01)
                if versions > 100:
                    self.results[f"load of {versions} versions, s"].append(time.monotonic() - started)
                    added = (broker.resident_bytes() - without) / text_bytes
                    self.results[f"added memory over their texts' {text_bytes / 1e6:.0f} MB"].append(added)
                cpu = broker.cpu_seconds()
                for _ in range(LOOKUPS):
                    registry.expect(f"/schemas/ids/{random.randint(1, versions)}")
                cost = (broker.cpu_seconds() - cpu) / LOOKUPS * 1e6
                self.results[f"look-up among {versions}, CPU µs"].append(cost)

    def flood(self) -> None:
        with self.broker("flood", has_registry=True) as broker:
            Registry(broker.admin).expect("/subjects/large/versions", avro("large", 5000))
            Registry(broker.admin).expect("/subjects/small/versions", avro("small", 8))
            load = "bench produce --rate 5000 --batch-bytes 16KiB --warm-up-seconds 1"
            load += f" --seconds {self.args.seconds}"
            command = [str(self.args.binary), *load.split(), "--bootstrap", broker.address, "--json"]
            for _, kind in itertools.product(range(self.args.rounds), FLOODS):
                count, started = multiprocessing.Value("q", 0), time.monotonic()
                floods = [
                    multiprocessing.Process(target=flood, args=(broker.admin, kind, count))
                    for _ in range(0 if kind == "none" else FLOOD_CONNECTIONS)
                ]
                for process in floods:
                    process.start()
                try:
                    result = run_json(command, "bench produce")["result"]
                    if not all(it.is_alive() for it in floods):
                        raise Failed("a flood has failed; see above")
                finally:
                    for process in floods:
                        process.kill()
                        process.join()
                self.results[f"produce p99 beside {kind}, ms"].append(result["latency_ms"]["p99"])
                if floods:
                    rate = count.get_obj().value / (time.monotonic() - started)
                    self.results[f"flood of {kind}, requests/s"].append(rate)

    def validation(self) -> None:
        records = self.home / "records"
        records.write_bytes((b"\0\0\0\0\1" + b"x" * 95 + b"\n") * self.args.records)
        with self.broker("on", has_registry=True) as on, self.broker("off", has_registry=False) as off:
            Registry(on.admin).expect("/subjects/validated-value/versions", avro("v", 8))
            self.create(on, "validated", "confluent.value.schema.validation=true")
            self.create(on, "plain")
            self.create(off, "without-registry")
            cases = [(on, "validated"), (on, "plain"), (off, "without-registry")]
            # The first round warms up.
            for number, (broker, topic) in itertools.product(range(self.args.rounds + 1), cases):
                cpu = broker.cpu_seconds()
                subprocess.run(["kcat", "-P", "-b", broker.address, "-t", topic, "-l", records], check=True)
                # The write-back of these records counts too.
                time.sleep(4)
                cost = (broker.cpu_seconds() - cpu) / self.args.records * 1e9
                self.results[f"topic {topic}, CPU ns per record"].extend([cost] if number else [])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--binary", type=Path, default=TARGET / "release" / "ringmain")
    add("--only", nargs="+", choices=PARTS, default=PARTS)
    add("--rounds", type=int, default=5)
    add("--versions", type=int, default=100_000, help="of the large load, each of about 550 bytes")
    add("--seconds", type=int, default=5, help="of a run beside a flood")
    add("--records", type=int, default=3_000_000, help="of 100 bytes, in a run of the part `validation`")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=TARGET, prefix="schemas-") as home:
        bench = Bench(args, Path(home))
        for part in args.only:
            progress(f"measuring {part}")
            getattr(bench, part)()
    for name, values in bench.results.items():
        print(f"{name}: {spread(values, 0 if statistics.median(values) > 100 else 2)}")


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"schemas.py: {error}")
