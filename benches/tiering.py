#!/usr/bin/env python3
"""The speed of tiered storage, with a MinIO on loopback. Each figure is a ratio within one run.

Needs `minio`, which .ci/packages installs, curl 7.75 or later, and four times --mebibytes of disk.
A real store has its own disks and CPUs. So while produces are timed, MinIO writes to memory and has idle
priority.
"""

import argparse
import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

from measuring import TARGET, Broker, Failed, progress, run_json, spread

USER, SECRET = "ringmain", "a-secret-of-the-store"
SEGMENT_BYTES = 16 << 20
CACHE_BYTES = 64 << 20
DELAY_SECONDS = 0.05
READERS = 100
TIERED = "--config remote.storage.enable=true"


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def wait(what: str, is_reached: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 600
    while True:
        with contextlib.suppress(OSError):
            if is_reached():
                return
        if time.monotonic() > deadline:
            raise Failed(f"{what} took more than ten minutes")
        time.sleep(0.02)


@contextlib.contextmanager
def minio(home: Path, is_idle: bool) -> Iterator[int]:
    port = free_port()
    (home / "store" / "bucket").mkdir(parents=True)
    variables = {f"MINIO_{name}": "off" for name in ("UPDATE", "BROWSER", "CALLHOME_ENABLE")}
    variables |= {"MINIO_ROOT_USER": USER, "MINIO_ROOT_PASSWORD": SECRET, "HOME": str(home)}
    command = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", str(home / "store")]
    command = ["chrt", "--idle", "0", *command] if is_idle else command
    with subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.DEVNULL) as process:
        try:
            url = f"http://127.0.0.1:{port}/minio/health/cluster"
            wait("MinIO's start", lambda: bool(urllib.request.urlopen(url).status == 200))
            yield port
        finally:
            process.kill()


def delaying_proxy(port: int) -> int:
    """Holds back each GET. Responses are spliced, so that the proxy is not the limit."""
    server = socket.create_server(("127.0.0.1", 0))

    def requests(client: socket.socket, store: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := client.recv(1 << 20):
                time.sleep(DELAY_SECONDS if data.startswith(b"GET ") else 0)
                store.sendall(data)
            store.shutdown(socket.SHUT_WR)

    def responses(client: socket.socket, store: socket.socket) -> None:
        out, into = os.pipe()
        with contextlib.suppress(OSError), client, store, open(out, "rb"), open(into, "wb"):
            while left := os.splice(store.fileno(), into, 1 << 20):
                while left:
                    left -= os.splice(out, client.fileno(), left)

    def accept() -> None:
        while True:
            ends = (server.accept()[0], socket.create_connection(("127.0.0.1", port)))
            for end in ends:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for pump in (requests, responses):
                threading.Thread(target=pump, args=ends, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return int(server.getsockname()[1])


class Node:
    """Node 1 is the only voter."""

    def __init__(self, args: argparse.Namespace, home: Path, ports: tuple[int, int | None], number: int = 1):
        controller, store = ports
        own = controller if number == 1 else free_port()
        settings: dict[str, int | str] = {
            "node.id": number,
            "process.roles": "broker,controller" if number == 1 else "broker",
            "listeners": f"PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{own}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller}",
            "ringmain.commit.log.bytes": 64 << 20,
            "log.segment.bytes": SEGMENT_BYTES,
            "log.retention.check.interval.ms": 500,
            "log.segment.delete.delay.ms": 0,
        }
        if store:
            settings |= {
                "remote.log.manager.task.interval.ms": 500,
                "ringmain.tier.cache.bytes": CACHE_BYTES,
                "ringmain.tier.url": "s3://bucket",
                "ringmain.tier.s3.endpoint": f"http://127.0.0.1:{store}",
                "ringmain.tier.s3.access.key.id": USER,
                "ringmain.tier.s3.secret.access.key": SECRET,
            }
        quoted = {f'"{key}"': json.dumps(value) for key, value in settings.items()}
        self.binary = args.binary
        self.broker = Broker(args.binary, home / f"node-{number}", args.cores, quoted)

    def __enter__(self) -> "Node":
        return self

    def __exit__(self, *_: object) -> None:
        self.broker.stop()

    def command(self, words: str) -> list[str]:
        return [str(self.binary), *words.split(), "--bootstrap", self.broker.address]

    def run(self, words: str) -> None:
        subprocess.run(self.command(words), check=True, stdout=subprocess.DEVNULL)

    def bench(self, words: str) -> dict[str, float]:
        result = run_json(self.command(f"bench {words} --json"), words)["result"]
        return {"rate": result["bytes"] / result["seconds"], "p99": result["latency_ms"]["p99"]}

    def metric(self, name: str, label: str = "") -> list[float]:
        return self.broker.metrics(label).get(name, [])

    def fill(self, topic: str, options: str, size: int, local_size: int) -> None:
        self.run(f"topic create {topic} {options}")
        self.bench(f"produce --topic {topic} --bytes {size}")
        label = f'topic="{topic}"'
        wait("the upload", lambda: 0 < sum(self.metric("partition_size_bytes", label)) <= local_size)


def download_rate(home: Path, port: int) -> float:
    """Of all objects with batches, one after the other on one connection."""
    store = home / "store"
    command = ["curl", "--silent", "--fail", "--aws-sigv4", "aws:amz:us-east-1:s3"]
    command += ["--user", f"{USER}:{SECRET}", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    command += ["--write-out", "%{size_download}\n"]
    for path in store.glob("bucket/**/*.log"):
        command += ["--output", os.devnull, f"http://127.0.0.1:{port}/{path.relative_to(store)}"]
    begun = time.monotonic()
    sizes = subprocess.run(command, check=True, capture_output=True, text=True).stdout.split()
    return sum(map(int, sizes)) / (time.monotonic() - begun)


def reads(args: argparse.Namespace, home: Path, store: int) -> dict[str, float]:
    size, controller = args.mebibytes << 20, free_port()
    with Node(args, home, (controller, store)) as node:
        node.fill("read", f"{TIERED} --config local.retention.bytes=1", size, 2 * SEGMENT_BYTES)
        plain = download_rate(home, store)
        direct = node.bench("consume --topic read")["rate"]
    with Node(args, home, (controller, delaying_proxy(store))) as node:
        delayed = node.bench("consume --topic read")["rate"]
    with Node(args, home, (controller, store)) as node:
        options = f"--partitions {READERS} {TIERED} --config local.retention.bytes=0"
        node.run(f"topic create many {options}")
        node.bench(f"produce --topic many --bytes {size}")
        wait("the upload", lambda: sum(node.metric("partition_remote_bytes", '"many"')) >= size * 0.99)
        wait("local retention", lambda: not any(node.metric("partition_size_bytes", '"many"')))
        load = node.command(f"bench consume --topic many --connections {READERS} --seconds {args.seconds}")
        peak = 0.0
        budget = max(node.metric("memory_limit_bytes", 'class="tier_cache"'))
        with subprocess.Popen(load, stdout=subprocess.DEVNULL) as readers:
            while readers.poll() is None:
                peak = max(peak, *node.metric("memory_bytes", 'class="tier_cache"'))
                time.sleep(0.2)
        if readers.returncode != 0:
            raise Failed("the readers failed; see above")
    progress(f"MB/s: download {plain / 1e6:.0f}, consumer {direct / 1e6:.0f}, delayed {delayed / 1e6:.0f}")
    return {
        "One consumer over a plain download": direct / plain,
        "The same with 50 ms for each request": delayed / plain,
        f"The cache with {READERS} readers over its budget": peak / budget,
    }


def produces(args: argparse.Namespace, home: Path, store: int) -> dict[str, float]:
    timing = f"--warm-up-seconds 2 --seconds {args.seconds}"
    load = f"--rate {args.rate} --record-size 1000 --batch-bytes 16KiB {timing}"
    p99, controller = {}, free_port()
    for case, port, options in (("none", None, ""), ("plain", store, ""), ("tiered", store, TIERED)):
        with Node(args, home, (controller, port)) as node:
            node.run(f"topic create {case} {options}")
            p99[case] = node.bench(f"produce --topic {case} {load}")["p99"]
            if options and not any(node.metric("tier_remote_bytes")):
                raise Failed("nothing was uploaded; raise --rate or --seconds")
    progress(f"p99 in ms: {p99}")
    return {
        "Produce p99 with uploads over that without": p99["tiered"] / p99["plain"],
        "Produce p99 of a plain topic with a store over that without": p99["plain"] / p99["none"],
    }


def joins(args: argparse.Namespace, home: Path, store: int) -> dict[str, float]:
    size, ports, seconds = args.mebibytes << 20, (free_port(), store), {}
    with Node(args, home, ports) as node:
        node.fill("full", "", size, 2 * size)
        local = f"--config local.retention.bytes={max(1, size // 20 - SEGMENT_BYTES // 2)}"
        node.fill("tiered", f"{TIERED} {local}", size, size // 20 + SEGMENT_BYTES)
        with Node(args, home, ports, 2):
            for topic in ("tiered", "full"):
                begun = time.monotonic()
                node.run(f"topic alter {topic} --replication-factor 2")
                seconds[topic] = time.monotonic() - begun
    progress(f"seconds: {seconds}")
    return {"A full copy's time over that of a 95 % remote replica": seconds["full"] / seconds["tiered"]}


PARTS = {it.__name__: it for it in (reads, produces, joins)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "release" / "ringmain")
    parser.add_argument("--directory", type=Path, default=TARGET, help="on the disk to use")
    parser.add_argument("--cores", default=str(min(os.sched_getaffinity(0))), help="of each broker")
    parser.add_argument("--only", action="append", choices=PARTS, help="can be repeated")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--mebibytes", type=int, default=4096, help="of each topic")
    parser.add_argument("--seconds", type=int, default=15, help="of each timed measurement")
    parser.add_argument("--rate", type=int, default=20_000, help="of produces, in records per second")
    args = parser.parse_args()
    ratios: dict[str, list[float]] = {}
    for number in range(1, args.rounds + 1):
        for part in args.only or PARTS:
            is_apart = part == "produces"
            with (
                tempfile.TemporaryDirectory(dir=args.directory, prefix="ringmain-tiering-") as home,
                tempfile.TemporaryDirectory(dir="/dev/shm", prefix="ringmain-tiering-") as memory,
                minio(Path(memory if is_apart else home), is_apart) as store,
            ):
                for name, ratio in PARTS[part](args, Path(home), store).items():
                    ratios.setdefault(name, []).append(ratio)
                    progress(f"round {number}, {name}: {ratio:.2f}")
    print("| Measurement | Ratio |\n|---|---|")
    for name, values in ratios.items():
        print(f"| {name} | {spread(values, 2)} |")


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"tiering.py: {error}")
