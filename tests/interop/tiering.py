"""ListOffsets and the settings of tiered topics, through Kafka's admin client; share groups on such a topic.

The expected values are those of Kafka with its LocalTieredStorage. `either` marks the differences that
docs/compatibility.md lists.
"""

import contextlib
import subprocess
import time

from queues import WORKERS, Queues
from waiting import wait_for

LATEST, EARLIEST, NEWEST, LOCAL, TIERED, PENDING = range(-1, -7, -1)
ON, OFF = "remote.storage.enable=true", "remote.storage.enable=false"
# A segment holds one batch.
SEGMENTS = "segment.bytes=1048576 retention.ms=-1"
# The records' timestamps by offset, in milliseconds after BASE_MS. A batch has three.
TIMES = [10, 20, 15, 30, 99, 40, 50, 90, 60, 61, 62, 63, 70, 71, 72]
BASE_MS = int(time.time() * 1000)

COMMON_SETTINGS = {
    "log.retention.check.interval.ms": 200,
    "remote.log.manager.task.interval.ms": 200,
    "remote.fetch.max.wait.ms": 30_000,
    "transaction.state.log.num.partitions": 1,
}


def ringmain_config(store):
    settings = COMMON_SETTINGS | {
        "ringmain.tier.url": f'"file://{store}"',
        "ringmain.commit.log.bytes": 16 << 20,
    }
    return "".join(f"{key} = {value}\n" for key, value in settings.items())


def kafka_settings(store):
    package = "org.apache.kafka.server.log.remote.storage"
    return COMMON_SETTINGS | {
        "log.initial.task.delay.ms": 100,
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": f"{package}.LocalTieredStorage",
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rsm.config.dir": store,
        "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
        "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
        "rlmm.config.remote.log.metadata.topic.min.isr": 1,
    }


class Shell:
    """A running TopicShell.java."""

    def __init__(self, broker, process):
        self.broker, self.process = broker, process
        # By topic, the leader epoch of each record.
        self.epochs = {}

    def either(self, kafka, ringmain):
        return kafka if self.broker.foreign else ringmain

    def ask(self, line):
        print(line, file=self.process.stdin, flush=True)
        result = self.process.stdout.readline()
        assert result, f"TopicShell has ended at `{line}`"
        return result.strip()

    def run(self, line):
        assert (result := self.ask(line)) == "ok", f"{line}: {result}"

    def refused(self, line, reason):
        result = self.ask(line)
        assert result.startswith("InvalidConfigurationException") and reason in result, f"{line}: {result}"

    def listed(self, topic, timestamp, isolation="READ_UNCOMMITTED"):
        """Offset, timestamp and leader epoch, or the error."""
        return self.ask(f"list {topic} {isolation} {timestamp + BASE_MS * (timestamp >= 0)}")

    def epoch(self, topic):
        return self.listed(topic, LATEST).split()[2]

    def fill(self, topic, end, command="produce"):
        epochs = self.epochs.setdefault(topic, [])
        for base in range(len(epochs), end, 3):
            self.run(f"{command} {topic} " + " ".join(str(BASE_MS + it) for it in TIMES[base : base + 3]))
            epochs += [self.epoch(topic)] * 3

    def record(self, topic, timestamp, offset):
        """What `listed` gives when it finds this offset."""
        if offset == -1:
            return "-1 -1 -1"
        epochs = self.epochs.get(topic, [])
        found_ms = BASE_MS + TIMES[offset] if timestamp >= 0 or timestamp == NEWEST else -1
        epoch = epochs[offset] if offset < len(epochs) and timestamp != LATEST else self.epoch(topic)
        return f"{offset} {found_ms} {epoch}"

    def expect(self, topic, offsets, committed=None):
        """Waits for these offsets by timestamp, in both isolation levels. A string is a whole result."""
        levels = {"READ_UNCOMMITTED": offsets, "READ_COMMITTED": offsets | (committed or {})}

        def differences():
            return [
                f"{timestamp} {isolation}: {found}, not {wanted}"
                for isolation, rows in levels.items()
                for timestamp, it in rows.items()
                if (found := self.listed(topic, timestamp, isolation))
                != (wanted := it if isinstance(it, str) else self.record(topic, timestamp, it))
            ]

        wait_for(lambda: not differences(), lambda: f"the offsets of {topic}: {differences()}")


@contextlib.contextmanager
def open_shell(broker, kafka):
    command = [*kafka.java, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "TopicShell", broker.bootstrap]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Shell(broker, process)
        finally:
            process.kill()


def special(*offsets):
    """For the timestamps -1 to -6."""
    return dict(zip([LATEST, EARLIEST, NEWEST, LOCAL, TIERED, PENDING], offsets, strict=True))


def offsets_and_settings(broker, kafka):
    with open_shell(broker, kafka) as shell:
        for case in [without_uploads, history, open_transaction, switching_off, settings]:
            case(shell)
    print("  ListOffsets and the settings of tiered topics")


def without_uploads(shell):
    for topic, configs in [("empty", ON), ("fresh", ON), ("plain", OFF)]:
        shell.run(f"create {topic} {SEGMENTS} {configs}")
    shell.fill("fresh", 3)
    shell.fill("plain", 9)
    shell.expect("empty", special(0, 0, -1, 0, -1, -1) | {0: -1})
    shell.expect("fresh", special(3, 0, 1, 0, -1, 0) | {0: 0, 15: 1, 21: -1})
    shell.expect("plain", special(9, 0, 4, 0, -1, -1) | {0: 0, 55: 4, 100: -1})
    shell.run("delete-records fresh 1")
    shell.expect("fresh", special(3, 1, 1, 1, -1, 1) | {0: 1})
    shell.run(f"alter plain {ON}")
    shell.expect("plain", special(9, 0, 4, 0, 5, 6))


def history(shell):
    """The greatest timestamp is remote. In Kafka, the restart also begins a leader epoch."""
    either, by_time = shell.either, {0: 0, 15: 1, 25: 3, 55: 4, 99: 4, 100: -1}
    shell.run(f"create history {SEGMENTS} {ON} local.retention.bytes=1000000")
    shell.fill("history", 12)
    shell.expect("history", special(12, 0, either(7, 4), 6, 8, 9) | by_time)
    shell.broker.restart()
    first = shell.listed("history", EARLIEST)
    assert first == shell.record("history", EARLIEST, 0), f"the log start after a restart: {first}"
    shell.fill("history", 15)
    shell.expect("history", special(15, 0, either(14, 4), 9, 11, 12) | by_time)
    for start, offsets in {
        1: special(15, 1, either(14, 4), 9, 11, 12) | by_time | {0: 1},
        5: special(15, 5, either(14, 7), 9, 11, 12) | {0: 5, 55: either(9, 7), 99: -1},
        10: special(15, 10, 14, 10, 11, 12) | {0: 10, 64: 12},
        13: special(15, 13, 14, 13, either("11 -1 -1", -1), 13) | {0: 13},
        15: special(15, 15, either(14, -1), 15, either("11 -1 -1", -1), -1) | {0: -1},
    }.items():
        shell.run(f"delete-records history {start}")
        shell.expect("history", offsets)

    shell.run(f"create remote {SEGMENTS} {ON} local.retention.ms=1")
    shell.fill("remote", 6)
    shell.expect("remote", special(6, 0, either(-1, 4), 6, 5, -1) | by_time)


def open_transaction(shell):
    shell.run(f"create open {SEGMENTS} {ON}")
    shell.fill("open", 3)
    shell.fill("open", 6, "begin")
    shell.fill("open", 9)
    hidden = {LATEST: 3, NEWEST: -1, PENDING: -1, 25: -1}
    shell.expect("open", special(9, 0, 4, 0, 2, 3) | {15: 1, 25: 3}, committed=hidden)


def switching_off(shell):
    """KIP-950."""
    shell.run(f"create off {SEGMENTS} {ON} local.retention.bytes=1000000")
    shell.fill("off", 12)
    shell.expect("off", {EARLIEST: 0, LOCAL: 6, TIERED: 8})
    shell.refused("alter off remote.log.copy.disable=true", "identical value")
    shell.run("alter off remote.log.copy.disable=true local.retention.bytes")
    shell.expect("off", {EARLIEST: 0, LOCAL: 6, TIERED: 8, PENDING: 9, 15: 1})
    shell.refused("alter off cleanup.policy=compact", "only supports topics with cleanup.policy=delete")
    for change in [OFF, "remote.storage.enable"]:
        shell.refused(f"alter off {change}", "invalid to disable remote storage without deleting remote data")
    shell.run(f"alter off {OFF} remote.log.delete.on.disable=true")
    shell.expect("off", special(12, 6, 7, 6, -1, -1) | {15: 6})
    shell.run(f"alter off {ON} remote.log.copy.disable=false")
    shell.fill("off", 15)
    shell.expect("off", special(15, 6, 7, 6, 11, 12) | {15: 6})


def settings(shell):
    rows = [
        ("cleanup.policy=", None),
        ("cleanup.policy=compact,delete", "only supports topics with cleanup.policy=delete"),
        ("retention.ms=5 local.retention.ms=5", None),
        ("retention.ms=5 local.retention.ms=6", "must not be more than retention.ms"),
        ("retention.bytes=0 local.retention.bytes=1", "must not be more than retention.bytes"),
        ("local.retention.ms=-1", "must not be -1 as retention.ms"),
        ("remote.log.copy.disable=true local.retention.bytes=-1", None),
        ("remote.log.copy.disable=true local.retention.ms=1", "identical value"),
        ("remote.log.copy.disable=true retention.bytes=-5 local.retention.bytes=-1", "identical value"),
        ("retention.ms=1 remote.copy.lag.ms=2", "must not exceed local.retention.ms"),
        ("local.retention.bytes=1 remote.copy.lag.bytes=2", "must not exceed local.retention.bytes"),
    ]
    for number, (configs, reason) in enumerate(rows):
        if reason is None:
            shell.run(f"create set-{number} {ON} {configs}")
        else:
            shell.refused(f"create set-{number} {ON} {configs}", reason)
            shell.run(f"create set-{number} {configs}")
            shell.refused(f"alter set-{number} {ON}", reason)
    internal = shell.ask(f"create __consumer_offsets {ON}")
    assert internal.split(":")[0] == shell.either("ok", "InvalidConfigurationException"), internal


def share_consumers(broker, kafka):
    """Each client reads three segments that only the store has, and then a local one."""
    queues, topic, groups = Queues(broker, kafka), "shared", []
    values = ["RENEW" if offset % 25 == 7 else f"record-{offset}" for offset in range(200)]
    with open_shell(broker, kafka) as shell:

        def local_start():
            return shell.listed(topic, LOCAL).split()[0]

        shell.run(f"create {topic} {SEGMENTS} {ON} local.retention.ms=1")
        for end in [50, 100, 150]:
            queues.produce(topic, values[end - 50 : end])
            wait_for(lambda end=end: local_start() == str(end), f"the local log to start at {end}")
        shell.run(f"alter {topic} local.retention.ms")
        # No cache has the records after this.
        broker.restart()
        queues.produce(topic, values[150:])
        expected = [(0, offset, 1, value) for offset, value in enumerate(values)]
        modes = ["implicit", "explicit"]
        if broker.foreign:
            print(f"    SKIPPED {modes.pop()}: with Kafka 4.4, Java's worker stalls among the remote records")
        for mode in modes:
            for client in WORKERS:
                groups.append(f"{client}-{mode}")
                queues.configure(groups[-1], "share.record.lock.duration.ms=60000")
                got = queues.work(client, topic, groups[-1], mode, len(expected))
                assert got == expected, (client, mode, got)
        assert local_start() == "150", local_start()
    queues.wait_lag(0, *groups, partitions=1)
    print(f"  {', '.join(WORKERS)}: share groups on a tiered topic")
