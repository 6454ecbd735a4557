"""The load on a broker: our own generator, librdkafka, and Kafka's performance tools.

Each gives one run as a dictionary: what moved per second, what the broker spent on it, latencies in
milliseconds, and how much of the machine others took.
"""

import subprocess
from collections.abc import Callable

from measuring import Failed, Machine, run_json
from systems import System

GENERATOR_KEYS = (
    "records",
    "records_per_second",
    "megabytes_per_second",
    "seconds",
    "latency_ms",
    "foreign_cpu_share",
    "steal_share",
)
RECORD_BYTES = 1024


class Load:
    """Programs on the load's core."""

    def __init__(self, core: str):
        self.core = core
        self.pinned = ["taskset", "-c", core]

    def bench(self, system: System, kind: str, topic: str, *words: str) -> dict:
        """`ringmain bench`; processor time is the broker's, after the warm-up."""
        server = system.server
        command = [*self.pinned, str(system.tools.ringmain), "bench", kind, "--json"]
        command += ["--bootstrap", server.address, "--broker-pid", str(server.pid)]
        command += system.client_options
        result = run_json([*command, "--topic", topic, *words], f"{system.name}: bench {kind}")[
            "result"
        ]
        run = {key: result[key] for key in (*GENERATOR_KEYS, "bytes")}
        run["cpu_seconds_per_gigabyte"] = result["broker_cpu_seconds_per_gigabyte"]
        run["cpu_seconds_per_million_records"] = result["broker_cpu_seconds_per_million_records"]
        run["client_cpu_seconds_per_gigabyte"] = result["client_cpu_seconds_per_gigabyte"]
        return run | {
            "resident_bytes": server.resident_bytes(),
            "load": f"ringmain bench {kind} {' '.join(words)}",
        }

    def librdkafka(
        self, system: System, topic: str, partitions: int, rate: int, seconds: float, *settings: str
    ) -> dict:
        shape = [str(partitions), str(rate), str(seconds), "1"]
        command = [
            *self.pinned,
            str(system.tools.client),
            system.server.address,
            topic,
            *shape,
            *settings,
        ]
        run = self.watched(system, lambda: run_json(command, f"{system.name}: client")["result"])
        return run | {"load": f"client {' '.join([*shape, *settings])}"}

    def java_consume(self, system: System, topic: str, records: int) -> dict:
        """kafka-consumer-perf-test; its rate leaves out the time of joining the group."""
        words = ["--bootstrap-server", system.server.address, "--topic", topic]
        words += ["--num-records", str(records), "--timeout", "60000"]

        def measure() -> dict:
            text = self.java(system, "org.apache.kafka.tools.ConsumerPerformance", *words)
            names, values = (line.split(", ") for line in text.strip().splitlines()[-2:])
            fields = dict(zip(names, values, strict=True))
            count = int(fields["data.consumed.in.nMsg"])
            return rates(count, float(fields["fetch.nMsg.sec"]))

        run = self.watched(system, measure)
        return run | {"load": f"kafka-consumer-perf-test --num-records {records}"}

    def java(self, system: System, tool: str, *words: str) -> str:
        command = [*self.pinned, *system.tools.java, tool, *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0 or not done.stdout.strip():
            lines = (done.stderr.strip() or done.stdout.strip()).splitlines()
            raise Failed(f"{system.name}: {tool}: {lines[-1] if lines else done.returncode}")
        return done.stdout

    def watched(self, system: System, measure: Callable[[], dict]) -> dict:
        """Adds what the broker spent, warm-up included, and how disturbed the machine was."""
        server = system.server
        before, spent = Machine.read(), server.cpu_seconds()
        run = measure()
        cpu, after = server.cpu_seconds() - spent, Machine.read()
        records = max(run.get("sent", run["records"]), 1)
        run["cpu_seconds_per_million_records"] = cpu / records * 1e6
        run["cpu_seconds_per_gigabyte"] = cpu / (records * RECORD_BYTES / 1e9)
        run["resident_bytes"] = server.resident_bytes()
        return run | after.noise_since(before, after.children - before.children + cpu)


def rates(records: int, per_second: float) -> dict:
    megabytes = per_second * RECORD_BYTES / 1e6
    return {"records": records, "records_per_second": per_second, "megabytes_per_second": megabytes}
