"""One measured run of a producer against a topic that is already in use."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from typing import Any

import device
import jvm
from loads import GENERATOR_KEYS, RECORD_BYTES, Load, rates
from measuring import Failed
from systems import System
from workloads import Workload

Run = dict[str, Any]

# Bounds the disk space of a short run, and what Kafka leaves to be written after it.
RUN_BYTES_MAX = 1 << 30
FREE_BYTES_MIN = 2 << 30
GRACE_SECONDS = 60
# Not measured: a suspended process has overdue timers, and an idle virtual disk allows a burst.
LEAD_IN_SECONDS = 0.25
PERF_TEST_RECORDS_PER_SECOND = 100_000
ROUND_TRIPS_PER_SECOND = 1250


class Producers:
    def __init__(self, cores: str):
        self.load = Load(cores)

    def generate(self, system: System, topic: str, workload: Workload, seconds: float) -> Run:
        """A short run of `ringmain bench produce`."""
        limits = ["--bytes", str(RUN_BYTES_MAX)]
        if workload.rate:
            return self.pace(system, topic, workload, seconds, LEAD_IN_SECONDS)
        # Separately, since write amplification needs its exact size.
        lead_in = self.bench(system, topic, workload, LEAD_IN_SECONDS, *limits)["bytes"]
        return self.bench(system, topic, workload, seconds, *limits) | {"lead_in_bytes": lead_in}

    def pace(self, system: System, topic: str, workload: Workload, seconds: float, lead_in: float) -> Run:
        """The lead-in is on the same connections, since their first requests would set the tail latency."""
        run = self.bench(system, topic, workload, seconds, "--warm-up-seconds", f"{lead_in:g}")
        return run | {"lead_in_bytes": run["bytes"] / run["seconds"] * lead_in, "rate": workload.rate}

    def warm(self, system: System, topic: str, workload: Workload, seconds: float) -> Run:
        return self.bench(system, topic, workload, seconds, "--bytes", str(RUN_BYTES_MAX))

    def sustain(self, system: System, topic: str, workload: Workload, seconds: float) -> Run:
        """A long run, measured after a lead-in that fills the caches."""
        seconds = sustained_seconds(system.name, seconds)
        lead_in = self.bench(system, topic, workload, seconds * device.LEAD_IN_SHARE)
        rest = seconds * (1 - device.LEAD_IN_SHARE)
        run = with_deferred_writes(system, lambda: self.bench(system, topic, workload, rest))
        return run | {"lead_in_bytes": lead_in["bytes"], "lead_in_seconds": lead_in["seconds"]}

    def bench(self, system: System, topic: str, workload: Workload, seconds: float, *limits: str) -> Run:
        words = [*workload.arguments(), "--seconds", f"{seconds:g}", *limits]
        command = [str(system.tools.ringmain), "bench", "produce", "--json", "--topic", topic, *words]
        command += ["--bootstrap", system.server.address, "--broker-pid", str(system.server.pid)]
        report = json.loads(self.output(system, [*command, "--retry-seconds", "5"], seconds))
        if not report["bytes"]:
            raise Failed("no record was acknowledged; raise --seconds")
        kept = (*GENERATOR_KEYS, "bytes", "retries", "send_lateness_ms", "client_cpu_seconds_per_gigabyte")
        return {key: report[key] for key in kept if key in report} | {
            "cpu_seconds_per_gigabyte": report["broker_cpu_seconds_per_gigabyte"],
            "cpu_seconds_per_million_records": report["broker_cpu_seconds_per_million_records"],
            "resident_bytes": report["broker_resident_bytes"],
            "load": f"ringmain bench produce {' '.join(words)}",
        }

    def perf_test(self, system: System, topic: str, seconds: float) -> Run:
        """kafka-producer-perf-test with the producer's defaults. The first half warms the client's JVM."""
        records = 2 * max(int(PERF_TEST_RECORDS_PER_SECOND * seconds), 1000)
        words = f"--num-records {records} --warmup-records {records // 2} --record-size {RECORD_BYTES}"
        words += " --throughput -1"
        command = [*system.tools.java, "org.apache.kafka.tools.ProducerPerformance", *words.split()]
        command += ["--bootstrap-server", system.server.address, "--topic", topic]

        def measure() -> Run:
            text = self.output(system, command, 10 * seconds)
            found = re.search(r"steady state records sent, ([\d.]+) records/sec.* (\d+) ms 99th", text)
            if not found:
                raise Failed(f"kafka-producer-perf-test printed no result: {text.strip()[-200:]}")
            return rates(records, float(found[1])) | {"latency_ms": {"p99": float(found[2])}}

        run = self.load.watched(system, measure)
        return run | {"bytes": records * RECORD_BYTES, "load": f"kafka-producer-perf-test {words}"}

    def e2e_latency(self, system: System, topic: str, seconds: float) -> Run:
        """kafka-e2e-latency: one record at a time. Only its mean is finer than a millisecond."""
        records = max(int(ROUND_TRIPS_PER_SECOND * seconds), 1000)
        words = f"--num-records {records} --producer-acks all --record-size {RECORD_BYTES}"
        # The optimizing compiler would share the client's core for the whole run.
        command = [*system.tools.java, "-XX:TieredStopAtLevel=1", "org.apache.kafka.tools.EndToEndLatency"]
        command += ["--bootstrap-server", system.server.address, "--topic", topic, *words.split()]

        def measure() -> Run:
            text = self.output(system, command, 10 * seconds)
            found = re.search(r"Avg latency: ([\d.]+) ms\s.* 99th = (\d+)", text)
            if not found:
                raise Failed(f"kafka-e2e-latency printed no result: {text.strip()[-200:]}")
            mean, p99 = map(float, found.groups())
            return rates(records, 1000 / mean) | {"latency_ms": {"mean": mean, "p99": p99}}

        run = self.load.watched(system, measure)
        return run | {"bytes": records * RECORD_BYTES, "load": f"kafka-e2e-latency {words}"}

    def librdkafka(
        self, system: System, topic: str, partitions: int, rate: int, seconds: float, *settings: str
    ) -> Run:
        """At a fixed rate, the latency is that to a consumer."""
        run = self.load.librdkafka(system, topic, partitions, rate, seconds, *settings)
        run |= {"latency_ms": run["end_to_end_ms"], "rate": rate} if rate else {"latency_ms": run["ack_ms"]}
        return run | {"bytes": run["sent"] * RECORD_BYTES}

    def output(self, system: System, command: list[str], seconds: float) -> str:
        """Runs a client, and ends it if it hangs or is about to fill the disk."""
        deadline = time.monotonic() + seconds + GRACE_SECONDS
        pipe = subprocess.PIPE
        with subprocess.Popen([*self.load.pinned, *command], stdout=pipe, stderr=pipe, text=True) as client:
            try:
                while True:
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        text, errors = client.communicate(timeout=0.5)
                        break
                    if time.monotonic() > deadline:
                        raise Failed(f"the client did not finish within {seconds + GRACE_SECONDS:g} s")
                    if shutil.disk_usage(system.tools.target).free < FREE_BYTES_MIN:
                        raise Failed(f"the disk of {system.tools.target} is nearly full")
            finally:
                client.kill()
        if client.returncode != 0:
            raise Failed(" ".join(errors.strip().splitlines()[-1:]) or f"exit code {client.returncode}")
        return text


def sustained_seconds(system: str, seconds: float) -> float:
    """A Kafka that fsyncs defers no writes, so a short run cannot understate it."""
    return seconds / 4 if system == "kafka-flush" else seconds


def without_compiler(system: System, measure: Callable[[], Run]) -> Run:
    """Adds the JIT compiler's share of the broker's CPU time, and takes it out of the costs.

    In steady state nothing is left to compile, and no warm-up of practical length quite gets there.
    """
    server = system.server
    compiling, spent = jvm.compiler_seconds(server.pid), server.cpu_seconds()
    run = measure()
    compiled = max(jvm.compiler_seconds(server.pid) - compiling, 0)
    share = min(compiled / (server.cpu_seconds() - spent), 1)
    for cost in ("cpu_seconds_per_gigabyte", "cpu_seconds_per_million_records"):
        run[cost] *= 1 - share
    return run | {"compiler_share": share}


def with_deferred_writes(system: System, measure: Callable[[], Run]) -> Run:
    """Adds what shows a steady state: the disk's writes during the run, and what the backlog kept."""
    before, written = system.server.metrics(), device.bytes_written(system.tools.target)
    run = measure()
    written_after, after = device.bytes_written(system.tools.target), system.server.metrics()
    if written is not None and written_after is not None:
        run["concurrent_write_amplification"] = (written_after - written) / run["bytes"]
    if "backlog_bytes" in after:
        growth, deferred, written_back = (
            sum(after[name]) - sum(before[name])
            for name in ("backlog_bytes", "backlog_deferred_bytes_total", "backlog_written_back_bytes_total")
        )
        run |= {"backlog_bytes": sum(after["backlog_bytes"]), "backlog_growth_share": growth / run["bytes"]}
        run["not_written_back_share"] = (deferred - written_back) / run["bytes"]
    return run


def with_disk_writes(system: System, measure: Callable[[], Run]) -> Run:
    """Adds the write amplification. The sync also keeps this run's dirty pages out of the next run."""
    before = device.bytes_written(system.tools.target)
    run = measure()
    ended = time.monotonic()
    os.sync()
    run["sync_seconds"] = time.monotonic() - ended
    after = device.bytes_written(system.tools.target)
    if before is not None and after is not None:
        run["write_amplification"] = (after - before) / (run["bytes"] + run.get("lead_in_bytes", 0))
    return run
