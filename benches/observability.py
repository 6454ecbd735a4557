#!/usr/bin/env python3
"""What a scrape and each console page cost on one node, at full scale and at a tenth of it."""

import argparse
import contextlib
import dataclasses
import http.client
import socket
import statistics
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from measuring import TARGET, Broker, Failed, progress

PARTITIONS_PER_TOPIC = 10
TOPICS_PER_REQUEST = 50
PAGES = {
    "scrape": ["/metrics"],
    "overview": ["/v1/overview"],
    "cores": ["/v1/cores"],
    "topics": ["/v1/topics"],
    "topic": ["/v1/topics/topic-0"],
    "records": ["/v1/topics/topic-0/records"],
    "groups": ["/v1/groups"],
    "group": ["/v1/group?id=group-0", "/v1/group/lag?id=group-0"],
    "transactions": ["/v1/transactions/hanging"],
    "reassignments": ["/v1/reassignments"],
}
# From src/admin/stats: the most groups with a history, the bytes of one, and the samples of 64 cores.
HISTORY_GROUPS_MAX = 5000
HISTORY_GROUP_BYTES = 2888 + 40
HISTORY_CORES_BYTES = 120 * 64 * 48
PRODUCE, OFFSET_COMMIT, FIND_COORDINATOR, API_VERSIONS, CREATE_TOPICS = 0, 8, 10, 18, 19


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def batch_of_one_record() -> bytes:
    now = int(time.time() * 1000)
    record = bytes([14, 0, 0, 0, 1, 2]) + b"x\0"
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + record
    return struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, crc32c(checked)) + checked


class Kafka:
    """Enough of the protocol to create thousands of topics and groups in seconds."""

    def __init__(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=120)
        self.reader = self.socket.makefile("rb")

    def call(self, api: int, version: int, body: bytes) -> bytes:
        request = struct.pack(">hhi", api, version, 0) + string("bench") + body
        self.socket.sendall(struct.pack(">i", len(request)) + request)
        size = self.reader.read(4)
        if len(size) < 4:
            raise Failed(f"the broker closed the connection at a request of API {api}")
        return self.reader.read(int.from_bytes(size, "big"))[4:]

    def close(self) -> None:
        self.reader.close()
        self.socket.close()


def get(broker: Broker, path: str) -> bytes:
    with contextlib.closing(http.client.HTTPConnection(broker.admin, timeout=120)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        body = response.read()
    if response.status != 200:
        raise Failed(f"{path} gave {response.status}: {body[:300]!r}")
    return body


def metric(broker: Broker, name: str) -> list[float]:
    lines = get(broker, "/metrics").decode().splitlines()
    return [float(line.rpartition(" ")[2]) for line in lines if line.startswith(f"ringmain_{name}")]


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            raise Failed(f"timed out waiting for {what}")
        time.sleep(0.5)


def populate(broker: Broker, kafka: Kafka, topics: int) -> None:
    """Each partition gets a record, and each topic a group that has not read it."""
    numbers = range(PARTITIONS_PER_TOPIC)
    batch = batch_of_one_record()
    records = array([struct.pack(">ii", number, len(batch)) + batch for number in numbers])
    offsets = array([struct.pack(">iq", number, 0) + string("") for number in numbers])
    names = [string(f"topic-{number}") for number in range(topics)]
    for first in range(0, topics, TOPICS_PER_REQUEST):
        some = names[first : first + TOPICS_PER_REQUEST]
        new = [name + struct.pack(">ihii", PARTITIONS_PER_TOPIC, 1, 0, 0) for name in some]
        kafka.call(CREATE_TOPICS, 2, array(new) + struct.pack(">i?", 60_000, False))
        kafka.call(PRODUCE, 3, struct.pack(">hhi", -1, -1, 60_000) + array([name + records for name in some]))
    wait_until("a coordinator", lambda: kafka.call(FIND_COORDINATOR, 0, string("group-0"))[:2] == b"\0\0")

    def commit(number: int) -> None:
        head = string(f"group-{number}") + struct.pack(">i", -1) + string("") + struct.pack(">q", -1)
        body = head + array([names[number] + offsets])
        wait_until("a commit", lambda: kafka.call(OFFSET_COMMIT, 2, body)[-2:] == b"\0\0")

    for number in range(topics):
        commit(number)
    lags = [float(PARTITIONS_PER_TOPIC)] * topics
    wait_until("the lag of every group", lambda: metric(broker, "group_lag_records{") == lags)
    last = f"/v1/group/lag?id=group-{topics - 1}"
    wait_until("the history of every group", lambda: b"[]" not in get(broker, last))


@dataclasses.dataclass
class Cost:
    seconds: float
    cpu_seconds: float
    size: int


def measure_page(broker: Broker, paths: list[str], seconds: float, idle_share: float) -> Cost:
    """The median time of a load, and the mean CPU time beyond what the idle broker takes."""
    size = sum(len(get(broker, path)) for path in paths)
    times: list[float] = []
    began, cpu = time.monotonic(), broker.cpu_seconds()
    while len(times) < 3 or time.monotonic() - began < seconds:
        before = time.monotonic()
        for path in paths:
            get(broker, path)
        times.append(time.monotonic() - before)
    cpu = broker.cpu_seconds() - cpu - idle_share * (time.monotonic() - began)
    return Cost(statistics.median(times), cpu / len(times), size)


def slowest_ping(kafka: Kafka, during: Callable[[], None]) -> float:
    """The slowest of ApiVersions requests that are sent 5 ms apart."""
    done = threading.Event()

    def ping() -> float:
        slowest = 0.0
        while not done.wait(0.005):
            before = time.monotonic()
            kafka.call(API_VERSIONS, 0, b"")
            slowest = max(slowest, time.monotonic() - before)
        return slowest

    with ThreadPoolExecutor(1) as pool:
        pinging = pool.submit(ping)
        try:
            during()
        finally:
            done.set()
        return pinging.result()


def measure(broker: Broker, kafka: Kafka, groups: int, seconds: float) -> dict[str, Cost]:
    late_before = max(metric(broker, "heartbeat_late_max_seconds{"))
    stalls = sum(metric(broker, "stalls_total{"))
    began, cpu = time.monotonic(), broker.cpu_seconds()
    time.sleep(4 * seconds)
    idle_share = (broker.cpu_seconds() - cpu) / (time.monotonic() - began)
    costs = {page: measure_page(broker, paths, seconds, idle_share) for page, paths in PAGES.items()}

    def load_all() -> None:
        for paths in PAGES.values():
            measure_page(broker, paths, seconds / 5, idle_share)

    idle_ping = slowest_ping(kafka, lambda: time.sleep(2 * seconds))
    ping = slowest_ping(kafka, load_all)
    stalls = sum(metric(broker, "stalls_total{")) - stalls
    late = max(metric(broker, "heartbeat_late_max_seconds{"))
    # The gauge is the maximum since the start.
    bound = "" if late > late_before else "at most the setup's "
    history = sum(metric(broker, 'memory_bytes{class="history"}'))
    history_max = history + max(HISTORY_GROUPS_MAX - groups, 0) * HISTORY_GROUP_BYTES + HISTORY_CORES_BYTES
    print(f"{groups * PARTITIONS_PER_TOPIC:,} partitions, {groups:,} topics and {groups:,} groups:")
    print(f"  idle: {idle_share:.1%} of a core; slowest ping {idle_ping * 1e3:.1f} ms")
    print(f"  under page loads: {stalls:.0f} stalls; slowest ping {ping * 1e3:.1f} ms")
    print(f"  worst heartbeat delay: {bound}{late * 1e3:.1f} ms")
    print(f"  history: {history / 1e6:.1f} MB; computed maximum with 64 cores {history_max / 1e6:.1f} MB")
    return costs


def run(binary: Path, cores: str, groups: int, seconds: float) -> dict[str, Cost]:
    progress(f"setting up {groups * PARTITIONS_PER_TOPIC} partitions")
    TARGET.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=TARGET) as home:
        broker = Broker(binary, Path(home) / "data", cores)
        try:
            with contextlib.closing(Kafka(broker.address)) as kafka:
                populate(broker, kafka, groups)
                return measure(broker, kafka, groups, seconds)
        finally:
            broker.process.kill()
            broker.process.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=TARGET / "release" / "ringmain")
    parser.add_argument("--cores", default="0", help="the broker's cores; pings reach only one of them")
    parser.add_argument("--groups", type=int, default=1000, help="at full scale; each has ten partitions")
    parser.add_argument("--seconds", type=float, default=1.5, help="for each page at each scale")
    args = parser.parse_args()
    if not 10 <= args.groups <= 1000:
        parser.error("--groups must be from 10 to 1000")
    small, large = (run(args.binary, args.cores, it, args.seconds) for it in (args.groups // 10, args.groups))
    print("\n| Page | ms, a tenth | ms, full | Ratio | CPU ms, a tenth | CPU ms, full | Ratio | kB, full |")
    print("|---" * 8 + "|")
    for page in PAGES:
        a, b = small[page], large[page]
        pairs = (a.seconds, b.seconds), (a.cpu_seconds, b.cpu_seconds)
        cells = [f"{tenth * 1e3:.2f} | {full * 1e3:.2f} | {full / tenth:.1f}" for tenth, full in pairs]
        print(f"| {page} | {' | '.join(cells)} | {b.size / 1e3:.0f} |")


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError) as error:
        sys.exit(f"observability.py: {error}")
