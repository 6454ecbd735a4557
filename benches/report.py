#!/usr/bin/env python3
"""Measures the broker beside the limits of the machine it runs on, and prints a Markdown table.

    benches/report.py                          # about half an hour
    benches/report.py --repeats 3 --only produce,latency --json raw.json
    benches/report.py --check                  # exit 1 where a target is missed

The broker runs on one core and the load on another. Each repeat measures a limit and the broker one
behind the other, in the same directory or over the same address, so that the ratio of the two holds
although the machine is shared: the table gives medians of such pairs and their spread. A pair during
which other processes took more than 10 % of the machine, or the hypervisor more than 1 %, does not
count and is measured again. The raw file has every single run with its command.

Needs cargo, fio, iperf3 (Debian's packages have these names) and taskset (util-linux).
"""

import argparse
import contextlib
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from measuring import (
    TARGET,
    Broker,
    Failed,
    Machine,
    build,
    environment,
    is_quiet,
    output,
    progress,
    run_json,
    spread,
)

MIB = 1 << 20
NOISE = ("foreign_cpu_share", "steal_share")
PARTS = ("limits", "produce", "small", "beside", "consume", "cold", "latency", "idle")


@contextlib.contextmanager
def broker(report: "Report", cores: str, settings: dict | None = None):
    """A broker on an empty directory."""
    directory = Path(tempfile.mkdtemp(prefix="broker-", dir=report.directory))
    running = Broker(report.binary, directory, cores, settings)
    try:
        yield running
    finally:
        if running.process.poll() is None:
            running.stop()
        drop_large_files(directory)


def drop_large_files(directory: Path) -> None:
    """Makes room. Small files go with the whole report: for minutes after thousands of them were
    removed, ext4 is slow to make new ones."""
    for path in directory.rglob("*"):
        if path.is_file() and path.stat().st_size > MIB:
            path.unlink()
    os.sync()


# ---- Limits and load ---------------------------------------------------------------------------


class Report:
    def __init__(self, options: argparse.Namespace, directory: Path, binary: Path):
        self.options = options
        self.directory = directory
        self.binary = binary
        self.rows: list[tuple[str, str, str, str]] = []
        self.raw: dict = {}
        self.missed: list[str] = []
        self.notes: list[str] = []

    def bench(self, running: Broker, kind: str, *arguments: str) -> dict:
        """The load generator on the load's core; processor time is the broker's."""
        command = ["taskset", "-c", self.options.load_core, str(self.binary), "bench", kind]
        command += ["--json", "--bootstrap", running.address, "--broker-pid", str(running.pid)]
        run = run_json(command + list(arguments), f"ringmain bench {kind}")
        noise = {key: run["result"][key] for key in NOISE}
        return run | noise  # the broker is no child of ours: the generator counted it as not foreign

    def bench_together(self, running: Broker, first: tuple, *others: tuple) -> dict:
        """Several loads at a time; the result is the first one's."""
        before, spent = Machine.read(), running.cpu_seconds()
        with ThreadPoolExecutor() as pool:
            beside = [pool.submit(self.bench, running, *load) for load in others]
            run = self.bench(running, *first)
            run["others"] = [load.result()["result"] for load in beside]
        after = Machine.read()
        own = after.children - before.children + running.cpu_seconds() - spent
        return run | after.noise_since(before, own)

    def fio(self, name: str, *arguments: str) -> dict:
        path = self.directory / name
        command = ["taskset", "-c", self.options.broker_core, "fio", "--output-format=json"]
        command += ["--ioengine=io_uring", "--direct=1", f"--name={name}", f"--filename={path}"]
        run = run_json(command + list(arguments), "fio")
        run["result"] = run["result"]["jobs"][0]
        return run

    def write_sequentially(self) -> dict:
        shape = ("--rw=write", "--bs=1m", "--iodepth=16", "--size=2g", "--end_fsync=1")
        return self.fio("sequential", *shape)

    def disk_rate(self) -> dict:
        """Direct sequential write into a new file, flushed at its end within the time, MB/s: what only the
        device's cache has is not written."""
        run = self.write_sequentially()
        run["megabytes_per_second"] = run["result"]["write"]["bw_bytes"] / 1e6
        (self.directory / "sequential").unlink()
        return run

    def disk_read_rate(self) -> dict:
        """Direct sequential read of a file that was just written, MB/s."""
        self.write_sequentially()
        run = self.fio("sequential", "--rw=read", "--bs=1m", "--iodepth=16", "--size=2g")
        run["megabytes_per_second"] = run["result"]["read"]["bw_bytes"] / 1e6
        (self.directory / "sequential").unlink()
        return run

    def flush_latency(self, block: str = "4k") -> dict:
        """A write and fdatasync, one in flight, in extents that were written before."""
        path = self.directory / "written"
        if not path.exists():
            layout = ("--rw=write", "--bs=1m", "--iodepth=16", "--size=256m", "--end_fsync=1")
            self.fio("written", *layout)
            os.sync()
        shape = ("--rw=write", f"--bs={block}", "--iodepth=1", "--fdatasync=1", "--size=256m")
        run = self.fio("written", *shape, "--overwrite=1", "--time_based", "--runtime=4")
        write, sync = run["result"]["write"], run["result"]["sync"]
        run["flushed_writes_per_second"] = write["iops"]
        for name, key in (("p50", "50.000000"), ("p99", "99.000000"), ("p99_9", "99.900000")):
            parts = (write["clat_ns"]["percentile"][key], sync["lat_ns"]["percentile"][key])
            run[name] = sum(parts) / 1e6
        return run

    def loopback_rate(self) -> dict:
        """TCP between the broker's core and the load's, MB/s."""
        port = "5291"
        pinned = ["taskset", "-c", self.options.broker_core]
        server = subprocess.Popen(
            [*pinned, "iperf3", "-s", "-1", "-B", "127.0.0.1", "-p", port],
            stdout=subprocess.DEVNULL,
        )
        try:
            time.sleep(0.3)
            client = ["taskset", "-c", self.options.load_core, "iperf3", "-c", "127.0.0.1"]
            before = Machine.read()
            # The data flows as a consumer's does: from the broker's core to the load's.
            run = run_json(
                [*client, "-p", port, "-t", "3", "-l", "256K", "-J", "-R"], "iperf3"
            )
        finally:
            server.terminate()
            server.wait()
        # The server's time counts as a child's only now that it has ended.
        run |= Machine.read().noise_since(before)
        run["megabytes_per_second"] = run["result"]["end"]["sum_received"]["bits_per_second"] / 8e6
        del run["result"]
        return run

    def network_in_turns(self, seconds: int = 6) -> dict:
        """What iperf3 and `ringmain bench net` find, MB/s, while each runs every other 100 ms: from one
        second to the next the machine may be three times as fast."""
        broker_core, load_core = self.options.broker_core, self.options.load_core
        server = f"taskset -c {broker_core} iperf3 -s -1 -B 127.0.0.1 -p 5292"
        client = f"taskset -c {load_core} iperf3 -c 127.0.0.1 -p 5292 -t {seconds} -l 256K -J -R"
        ours = f"{self.binary} bench net --json --seconds {seconds} --cores {load_core},{broker_core}"
        progress("network limit: iperf3 and `ringmain bench net` in turns")
        theirs = [subprocess.Popen(server.split(), stdout=subprocess.DEVNULL)]
        time.sleep(0.3)
        theirs.append(subprocess.Popen(client.split(), stdout=subprocess.PIPE, text=True))
        groups = [theirs, [subprocess.Popen(ours.split(), stdout=subprocess.PIPE, text=True)]]
        for turn in range(10 * seconds):
            for group, how in ((turn % 2, signal.SIGCONT), (1 - turn % 2, signal.SIGSTOP)):
                for process in groups[group]:
                    process.send_signal(how)
            time.sleep(0.1)
        for process in groups[0] + groups[1]:
            process.send_signal(signal.SIGCONT)
        iperf, found = (json.loads(group[-1].communicate()[0]) for group in groups)
        theirs[0].wait()
        return {
            "iperf3": iperf["end"]["sum_received"]["bits_per_second"] / 8e6,
            "ringmain": found["megabytes_per_second"],
        }

    # ---- Pairs ---------------------------------------------------------------------------------

    def pairs(self, name: str, limit, measure, factor: int = 1) -> list[tuple[dict, dict]]:
        """A limit and the broker in turn until `factor` times `--repeats` undisturbed pairs are there."""
        wanted = factor * self.options.repeats
        every, quiet = [], []
        while len(quiet) < wanted and len(every) < 2 * wanted:
            disturbed = len(every) - len(quiet)
            progress(f"{name}: {len(quiet)} of {wanted} pairs, {disturbed} disturbed")
            # What ran before leaves its traces on a disk: each comes first in every second pair.
            if len(every) % 2 == 0:
                pair = (limit(), measure())
            else:
                measured = measure()
                pair = (limit(), measured)
            every.append(pair)
            if all(is_quiet(run) for run in pair):
                quiet.append(pair)
        self.raw[name] = [{"limit": a, "broker": b} for a, b in every]
        enough = len(quiet) >= min(3, wanted)
        if not enough:
            self.notes.append(
                f"{name}: only {len(quiet)} of {len(every)} pairs were undisturbed, all count; "
                "measure again on a quieter machine."
            )
        return quiet if enough else every

    def row(self, what: str, figure: str, target: str = "", met: bool | None = None) -> None:
        verdict = {None: "", True: "yes", False: "**no**"}[met]
        if met is False:
            self.missed.append(what)
        self.rows.append((what, figure, target, verdict))

    def throughput_rows(self, name: str, of: str, pairs, share_min: float, cost_max: float) -> None:
        limits = [limit["megabytes_per_second"] for limit, _ in pairs]
        rates = [run["result"]["megabytes_per_second"] for _, run in pairs]
        shares = [100 * rate / limit for rate, limit in zip(rates, limits)]
        costs = [run["result"]["broker_cpu_seconds_per_gigabyte"] for _, run in pairs]
        client = [run["result"]["client_cpu_seconds_per_gigabyte"] for _, run in pairs]
        self.row(f"{name}, MB/s", spread(rates, 0))
        self.row(f"{of}, MB/s", spread(limits, 0))
        share = statistics.median(shares)
        self.row(
            f"{name}, % of {of}", spread(shares, 1), f">= {share_min:.0f}", share >= share_min
        )
        cost = statistics.median(costs)
        self.row(
            f"{name}, broker CPU-s/GB", spread(costs, 3), f"<= {cost_max}", cost <= cost_max
        )
        self.row(f"{name}, client CPU-s/GB", spread(client, 3))

    # ---- The parts -----------------------------------------------------------------------------

    def limits(self) -> None:
        """Whether `ringmain bench` finds the limits that other programs find."""
        cores = (self.options.broker_core, self.options.load_core)

        def disk_by_fio() -> dict:
            write, read, flush = self.disk_rate(), self.disk_read_rate(), self.flush_latency()
            run = {key: max(part[key] for part in (write, read, flush)) for key in NOISE}
            run["write"] = write["megabytes_per_second"]
            run["read"] = read["megabytes_per_second"]
            run["flush"] = flush["flushed_writes_per_second"]
            return run

        def disk() -> dict:
            command = [str(self.binary), "bench", "disk", "--json", "--core", cores[0]]
            command += ["--data-dir", str(self.directory), "--seconds", "2"]
            command += ["--block-bytes", "1MiB", "--depth", "16"]
            run = run_json(command, "ringmain bench disk")
            result = run["result"]
            run["write"] = result["sequential_write_megabytes_per_second"]
            run["read"] = result["sequential_read_megabytes_per_second"]
            run["flush"] = result["write_and_flush"][0]["per_second"]
            return run

        def compare(what: str, rates: list[tuple[float, float]]) -> None:
            """By the best rate of each: others on the machine only ever take from a limit."""
            theirs, ours = (max(found) for found in zip(*rates, strict=True))
            shown = f"{ours / theirs:.2f} (best of {len(rates)})"
            self.row(what, shown, "0.9 to 1.1", 0.9 <= ours / theirs <= 1.1)

        pairs = self.pairs("disk limits", disk_by_fio, disk)
        for key, shown in (
            ("write", "sequential direct write"),
            ("read", "sequential direct read"),
            ("flush", "4 KiB write + flush"),
        ):
            rates = [(fio[key], ours[key]) for fio, ours in pairs]
            compare(f"`ringmain bench disk` / fio, {shown}", rates)
        (self.directory / "written").unlink()
        runs = [self.network_in_turns() for _ in range(2 * self.options.repeats)]
        self.raw["network limit"] = runs
        ratios = [run["ringmain"] / run["iperf3"] for run in runs]
        met = 0.9 <= statistics.median(ratios) <= 1.1
        name = "`ringmain bench net` / iperf3, loopback TCP"
        self.row(name, spread(ratios, 2), "0.9 to 1.1", met)

    def produce(self) -> None:
        shape = ["--partitions", "8", "--batch-bytes", "1MiB", "--acks", "all"]
        shape += ["--bytes", self.options.bytes, "--warm-up-seconds", "1"]
        shape += ["--connections", "8", "--in-flight", "4"]

        def measure() -> dict:
            with broker(self, self.options.broker_core) as running:
                run = self.bench(running, "produce", *shape)
                run["resident_bytes"] = running.resident_bytes()
                return run

        pairs = self.pairs("produce", self.disk_rate, measure)
        name = "produce, 1 KiB records, 1 MiB batches, 8 partitions, acks=all, flushed"
        self.throughput_rows(name, "the disk's sequential write", pairs, 60, 0.45)
        resident = [run["resident_bytes"] / 1e6 for _, run in pairs]
        self.row("produce, broker's resident memory, MB", spread(resident, 0))

    def small(self) -> None:
        """One record a batch, on one partition and on a thousand."""
        # Until the cache of the newest records is full, each of them takes memory from the system.
        shape = ["--batch-bytes", "1", "--acks", "all", "--warm-up-seconds", "8", "--seconds", "4"]
        shape += ["--connections", "16", "--in-flight", "4"]

        def measure(partitions: int) -> dict:
            with broker(self, self.options.broker_core) as running:
                return self.bench(running, "produce", *shape, "--partitions", str(partitions))

        pairs = self.pairs("small", lambda: measure(1), lambda: measure(1000))
        rates = [
            [run["result"]["records_per_second"] for run in runs] for runs in zip(*pairs, strict=True)
        ]
        name = "produce, one 1 KiB record a batch, 16 connections with 4 in flight"
        met = statistics.median(rates[1]) >= 60_000
        self.row(f"{name}, 1,000 partitions, batches/s", spread(rates[1], 0), ">= 60,000", met)
        self.row(f"{name}, one partition, batches/s", spread(rates[0], 0))
        shares = [100 * many / one for one, many in zip(*rates, strict=True)]
        met = statistics.median(shares) >= 60
        self.row(f"{name}, 1,000 partitions, % of one", spread(shares, 0), ">= 60", met)
        key = "broker_cpu_seconds_per_million_records"
        cost = [run["result"][key] for _, run in pairs]
        self.row(f"{name}, 1,000 partitions, broker CPU-us a batch", spread(cost, 1))

    def beside(self) -> None:
        """Small producers, alone and beside 1 GB/s."""
        small = ["--topic", "small", "--partitions", "64", "--batch-bytes", "1", "--acks", "all"]
        small += ["--connections", "64", "--rate", "5000", "--warm-up-seconds", "1", "--seconds", "4"]
        bulk = ["--topic", "bulk", "--partitions", "8", "--batch-bytes", "1MiB", "--acks", "all"]
        bulk += ["--connections", "4", "--rate", str(10**9 // 1024), "--seconds", "7"]

        def measure(*loads: tuple) -> dict:
            with broker(self, self.options.broker_core) as running:
                return self.bench_together(running, *loads)

        alone = ("produce", *small)
        pairs = self.pairs(
            "beside", lambda: measure(alone), lambda: measure(alone, ("produce", *bulk))
        )
        self.compare_p99("64 producers of 1 KiB, 5,000/s", "beside a producer of 1 GB/s", pairs, 3)
        bulk_rates = [run["others"][0]["megabytes_per_second"] for _, run in pairs]
        self.row("the producer beside them, MB/s", spread(bulk_rates, 0))

    def consume(self) -> None:
        options = self.options
        held = 1 << 30
        settings = {"ringmain.tail.cache.bytes": 2 * held}
        shape = ["--bytes", options.bytes, "--warm-up-seconds", "1", "--fetch-bytes", "1MiB"]
        shape += ["--connections", "4"]
        with broker(self, options.broker_core, settings) as running:
            fill = ["--partitions", "8", "--batch-bytes", "256KiB", "--bytes", "1GiB"]
            self.bench(running, "produce", *fill)

            def measure() -> dict:
                before = running.disk_bytes_read()
                run = self.bench(running, "consume", *shape)
                run["disk_bytes_read"] = running.disk_bytes_read() - before
                return run

            pairs = self.pairs("consume", self.loopback_rate, measure)
        name = "consume, 1 GiB from the tail cache"
        self.throughput_rows(name, "loopback TCP", pairs, 65, 0.25)
        read = max(run["disk_bytes_read"] for _, run in pairs)
        self.row("consume, read from disk meanwhile, MB", f"{read / 1e6:.1f}")

    def cold(self) -> None:
        """A reader of what is in no memory, and small requests beside it."""
        settings = {"ringmain.tail.cache.bytes": 64 * MIB}
        shape = ["--topic", "old", "--fetch-bytes", "4MiB", "--connections", "2", "--loops", "1"]
        small = ["--topic", "new", "--partitions", "8", "--batch-bytes", "1", "--acks", "all"]
        small += ["--connections", "4", "--rate", "1000", "--warm-up-seconds", "1", "--seconds", "3"]
        with broker(self, self.options.broker_core, settings) as running:
            fill = ["--topic", "old", "--partitions", "8", "--batch-bytes", "256KiB"]
            self.bench(running, "produce", *fill, "--bytes", "4GiB", "--connections", "4")

            def consume(*beside: tuple) -> dict:
                for path in running.directory.rglob("*.log"):
                    with open(path, "rb") as file:
                        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                return self.bench_together(running, *beside, ("consume", *shape))

            pairs = self.pairs("cold", self.disk_read_rate, consume)
            name = "consume, 4 GiB that is in no memory, 4 MiB fetches"
            self.throughput_rows(name, "the disk's sequential read", pairs, 80, 0.35)
            pairs = self.pairs(
                "beside cold",
                lambda: self.bench_together(running, ("produce", *small)),
                lambda: consume(("produce", *small)),
            )
        self.compare_p99("4 producers of 1 KiB, 1,000/s", "beside a cold reader", pairs, 2)

    def compare_p99(self, name: str, beside: str, pairs, factor_max: float) -> None:
        alone, busy = (
            [run["result"]["latency_ms"]["p99"] for run in runs] for runs in zip(*pairs, strict=True)
        )
        factors = [after / before for before, after in zip(alone, busy, strict=True)]
        self.row(f"{name}, alone, p99 ms", spread(alone, 2))
        self.row(f"{name}, {beside}, p99 ms", spread(busy, 2))
        met = statistics.median(factors) <= factor_max
        self.row(f"{name}, {beside}, times p99 alone", spread(factors, 1), f"<= {factor_max}", met)

    def latency(self) -> None:
        shape = ["--partitions", "1", "--record-size", "1KiB", "--batch-bytes", "1"]
        shape += ["--in-flight", "1", "--connections", "1", "--acks", "all"]
        shape += ["--warm-up-seconds", "1", "--seconds", "4"]

        def measure() -> dict:
            with broker(self, self.options.broker_core) as running:
                return self.bench(running, "produce", *shape)

        pairs = self.pairs("latency", self.flush_latency, measure)
        for key, shown in (("p50", "p50"), ("p99", "p99"), ("p99_9", "p99.9")):
            ours = [run["result"]["latency_ms"][key] for _, run in pairs]
            disk = [limit[key] for limit, _ in pairs]
            self.row(f"one 1 KiB record at a time, flushed, {shown} ms", spread(ours, 3))
            self.row(f"4 KiB write + fdatasync (fio), {shown} ms", spread(disk, 3))
        self.latency_at_half_the_rate()
        (self.directory / "written").unlink()

    def latency_at_half_the_rate(self) -> None:
        """Eight producers that send by the clock, half as much as they can."""
        shape = ["--partitions", "8", "--batch-bytes", "1MiB", "--acks", "all"]
        shape += ["--connections", "8", "--warm-up-seconds", "1", "--seconds", "5"]

        def measure() -> dict:
            with broker(self, self.options.broker_core) as running:
                fastest = self.bench(running, "produce", *shape)
                rate = fastest["result"]["records_per_second"] / 2
                return self.bench(running, "produce", *shape, "--rate", str(int(rate)))

        pairs = self.pairs("latency at half the rate", lambda: self.flush_latency("1m"), measure)
        disk = [limit["p99"] for limit, _ in pairs]
        ours = [run["result"]["latency_ms"]["p99"] for _, run in pairs]
        factors = [mine / limit for mine, limit in zip(ours, disk, strict=True)]
        name = "8 producers of 1 MiB batches at half of their rate, p99"
        self.row(f"{name} ms", spread(ours, 1), "< 10", statistics.median(ours) < 10)
        self.row("1 MiB write + fdatasync (fio), p99 ms", spread(disk, 1))
        self.row(f"{name}, times the disk's", spread(factors, 1), "< 5", statistics.median(factors) < 5)

    def idle(self) -> None:
        self.idle_with(1_000, resident_max=200, start_seconds_max=2)
        self.idle_with(10_000, resident_max=400, start_seconds_max=5)

    def idle_with(self, partitions: int, resident_max: int, start_seconds_max: int) -> None:
        both = f"{self.options.broker_core},{self.options.load_core}"
        runs = []
        for number in range(min(self.options.repeats, 3)):
            progress(f"idle, {partitions} partitions: run {number + 1}")
            directory = Path(tempfile.mkdtemp(prefix="idle-", dir=self.directory))
            running = Broker(self.binary, directory, both)
            try:
                fill = ["--partitions", str(partitions), "--batch-bytes", "1"]
                fill += ["--batches-per-request", "100", "--records", str(4 * partitions)]
                self.bench(running, "produce", *fill)
                run = self.idle_run(running)
                for how, name in ((signal.SIGTERM, "clean"), (signal.SIGKILL, "killed")):
                    # Every partition has something to close, or to recover.
                    self.bench(running, "produce", *fill)
                    begun = time.monotonic()
                    running.stop(how)
                    run[f"stop_seconds_{name}"] = time.monotonic() - begun
                    running = Broker(self.binary, directory, both)
                    run[f"start_seconds_{name}"] = running.start_seconds
                runs.append(run)
            finally:
                if running.process.poll() is None:
                    running.stop()
                drop_large_files(directory)
        self.raw[f"idle {partitions}"] = runs
        what = f"{partitions:,} partitions on two cores"

        def add(label: str, values: list[float], digits: int, limit: float | None = None) -> None:
            met = None if limit is None else statistics.median(values) < limit
            self.row(label, spread(values, digits), "" if limit is None else f"< {limit}", met)

        resident = [run["resident_bytes"] / 1e6 for run in runs]
        add(f"idle, {what}, resident MB", resident, 0, resident_max)
        add(f"idle, {what}, % of one core", [run["cpu_percent"] for run in runs], 2, 1)
        add(f"clean stop, {what}, s", [run["stop_seconds_clean"] for run in runs], 2)
        for name, shown in (("clean", "a clean stop"), ("killed", "SIGKILL")):
            seconds = [run[f"start_seconds_{name}"] for run in runs]
            add(f"start, {what}, after {shown}, s", seconds, 2, start_seconds_max)

    def idle_run(self, running: Broker) -> dict:
        """Ten quiet seconds, after those in which the broker still expects more work."""
        time.sleep(5)
        before, begun = running.cpu_seconds(), time.monotonic()
        time.sleep(10)
        spent, elapsed = running.cpu_seconds() - before, time.monotonic() - begun
        return {
            "command": running.command,
            "cpu_percent": 100 * spent / elapsed,
            "resident_bytes": running.resident_bytes(),
        }


# ---- Output ------------------------------------------------------------------------------------


def markdown(report: Report, machine: dict) -> str:
    options = report.options
    lines = [
        f"Revision {machine['revision']}, Linux {machine['kernel']}, {machine['cores']} cores of "
        f"{machine['processor']}; broker on core {options.broker_core}, load on core "
        f"{options.load_core}; median (lowest to highest) of {options.repeats} pairs.",
        "",
        "| what | figure | target | met |",
        "|---|---|---|---|",
    ]
    lines += [f"| {' | '.join(row)} |" for row in report.rows]
    lines += [line for note in report.notes for line in ("", note)]
    return "\n".join(lines)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--repeats", type=int, default=5, help="pairs to measure [5]")
    parser.add_argument("--only", default=",".join(PARTS), help=f"parts [{','.join(PARTS)}]")
    parser.add_argument("--bytes", default="4GiB", help="bytes a throughput run moves [4GiB]")
    parser.add_argument("--broker-core", default="0", help="[0]")
    parser.add_argument("--load-core", default="1", help="[1]")
    parser.add_argument("--binary", type=Path, help="measure this one instead of building")
    parser.add_argument("--data-dir", type=Path, help="where to measure [target/report]")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write every run to this file")
    parser.add_argument("--check", action="store_true", help="exit 1 where a target is missed")
    options = parser.parse_args()
    options.only = options.only.split(",")
    for part in options.only:
        if part not in PARTS:
            parser.error(f"--only: `{part}` is none of {', '.join(PARTS)}")
    if options.repeats < 1:
        parser.error("--repeats must be at least 1")
    return options


def main() -> int:
    options = parse_options()
    binary = options.binary.resolve() if options.binary else build()
    parent = (options.data_dir or TARGET / "report").resolve()
    parent.mkdir(parents=True, exist_ok=True)
    machine = environment()
    machine["fio"] = output("fio", "--version")
    machine["iperf3"] = output("iperf3", "--version").splitlines()[:1]
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        report = Report(options, Path(directory), binary)
        for part in options.only:
            try:
                getattr(report, part)()
            except Failed as failure:
                # What the other parts found is worth having.
                report.notes.append(f"{part}: {failure}")
                report.missed.append(part)
    print(markdown(report, machine))
    if options.json:
        raw = {"environment": machine, "options": vars(options), "runs": report.raw}
        options.json.write_text(json.dumps(raw, indent=1, default=str) + "\n", encoding="utf-8")
    if options.check and report.missed:
        progress(f"missed: {'; '.join(report.missed)}")
        return 1
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as failure:
        sys.exit(f"report.py: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
