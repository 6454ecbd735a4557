"""The machine, the broker and other programs, as the scripts beside this file measure them."""

import dataclasses
import functools
import json
import os
import platform
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
TARGET = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
FOREIGN_CPU_SHARE_MAX = 0.10
STEAL_SHARE_MAX = 0.01

# Commands must not use the developer's current profile.
os.environ["RINGMAIN_PROFILE"] = ""


class Failed(Exception):
    """One line that says what to do."""


# ---- The machine -------------------------------------------------------------------------------


@dataclasses.dataclass
class Machine:
    """Seconds of all cores since boot, and of our own children."""

    busy: float
    steal: float
    total: float
    children: float

    @staticmethod
    def read() -> "Machine":
        with open("/proc/stat", encoding="ascii") as file:
            ticks = [int(field) for field in file.readline().split()[1:9]]
        user, nice, system, idle, wait, irq, soft, steal = (t / TICKS_PER_SECOND for t in ticks)
        busy = user + nice + system + irq + soft
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        children = usage.ru_utime + usage.ru_stime
        return Machine(busy, steal, busy + idle + wait + steal, children)

    def noise_since(self, before: "Machine", own: float | None = None) -> dict:
        """Shares of the machine; `own` is the processor time of what was measured."""
        total = max(self.total - before.total, 1e-9)
        own = self.children - before.children if own is None else own
        foreign = max(self.busy - before.busy - own, 0.0)
        return {
            "foreign_cpu_share": foreign / total,
            "steal_share": (self.steal - before.steal) / total,
        }


def is_quiet(run: dict) -> bool:
    return (
        run["foreign_cpu_share"] <= FOREIGN_CPU_SHARE_MAX and run["steal_share"] <= STEAL_SHARE_MAX
    )


def run_json(command: list[str], what: str) -> dict:
    """Runs a command that prints JSON, and adds how disturbed the machine was."""
    before = Machine.read()
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise Failed(f"{error.filename} is missing; install it (on Debian: fio, iperf3)") from error
    noise = Machine.read().noise_since(before)
    if done.returncode != 0:
        lines = (done.stderr.strip() or done.stdout.strip()).splitlines()
        raise Failed(f"{what} failed: {lines[-1] if lines else done.returncode}")
    # fio prints warnings before its object.
    result = json.loads(done.stdout[done.stdout.index("{") :])
    return {"command": " ".join(command), "result": result} | noise


def output(*command: str) -> str:
    """What a program prints, from the repository; empty where there is no such program."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=REPOSITORY)
    except FileNotFoundError:
        return ""
    return done.stdout.strip()


@functools.cache
def io_backend(binary: Path) -> str:
    """The one that this binary chooses on this machine."""
    with tempfile.TemporaryDirectory() as home:
        command = [str(binary), "serve", "--check", "--data-dir", home]
        checked = subprocess.run(command, capture_output=True, text=True, check=False)
    # Older releases have only io_uring, and do not name it.
    backend = "epoll" if "the I/O backend is epoll" in checked.stderr else "io_uring"
    progress(f"{binary} uses the {backend} I/O backend by default")
    return backend


def environment(binary: Path) -> dict:
    model = ""
    with open("/proc/cpuinfo", encoding="utf-8") as file:
        for line in file:
            if line.startswith("model name"):
                model = line.split(":", 1)[1].strip()
                break
    return {
        "revision": output("git", "describe", "--always", "--dirty"),
        "io_backend": io_backend(binary),
        "kernel": platform.release(),
        "processor": model,
        "cores": os.cpu_count(),
        "date": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
    }


def build() -> Path:
    """The release build of this tree."""
    done = subprocess.run(["cargo", "build", "--release"], cwd=REPOSITORY, check=False)
    if done.returncode != 0:
        raise Failed("cargo build --release failed; see above")
    return TARGET / "release" / "ringmain"


# ---- Figures -----------------------------------------------------------------------------------


def spread(values: list[float], digits: int) -> str:
    """The median, and the lowest and highest value where there are several."""
    shown = f"{statistics.median(values):.{digits}f}"
    if len(values) == 1:
        return shown
    return f"{shown} ({min(values):.{digits}f} to {max(values):.{digits}f}, n={len(values)})"


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


# ---- Brokers -----------------------------------------------------------------------------------


class Server:
    """A process that runs, and where it logs."""

    process: subprocess.Popen
    log: Path
    address: str
    directory: Path
    # The address of admin HTTP, which only Ringmain has.
    admin: str | None = None

    @property
    def pid(self) -> int:
        return self.process.pid

    def cpu_seconds(self) -> float:
        """Of all threads, those that ended included, to the nanosecond."""
        # CPUCLOCK_SCHED of a process, as clock_getcpuclockid(3) makes it.
        return time.clock_gettime((~self.pid << 3) | 2)

    def resident_bytes(self) -> int:
        status = Path(f"/proc/{self.pid}/status").read_text(encoding="ascii")
        return int(status.split("VmRSS:")[1].split()[0]) * 1024

    def disk_bytes_read(self) -> int:
        return self.io_counter("read_bytes")

    def io_counter(self, name: str) -> int:
        counters = Path(f"/proc/{self.pid}/io").read_text(encoding="ascii")
        return int(counters.split(f"\n{name}:")[1].split()[0])

    def metrics(self, label: str = "") -> dict[str, list[float]]:
        """The values of the series that have `label`, by name without `ringmain_`."""
        found: dict[str, list[float]] = {}
        if self.admin:
            direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with direct.open(f"http://{self.admin}/metrics", timeout=60) as response:
                lines = response.read().decode().splitlines()
            for line in lines:
                if line.startswith("ringmain_") and label in line:
                    name, *_, value = line.removeprefix("ringmain_").replace("{", " ").split()
                    found.setdefault(name, []).append(float(value))
        return found

    def stop(self, how: int = signal.SIGTERM) -> None:
        self.process.send_signal(how)
        try:
            self.process.wait(timeout=60)
        except subprocess.TimeoutExpired as error:
            self.process.kill()
            self.process.wait()
            raise Failed(f"the broker did not stop within 60 s; see {self.log}") from error


class Driven(Server):
    """A load that answers each line of its input with one line."""

    def __init__(self, command: list[str]):
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def answer(self, line: str = "") -> str:
        assert self.process.stdin and self.process.stdout
        print(line, end="", file=self.process.stdin, flush=True)
        printed: str = self.process.stdout.readline()
        if not printed:
            raise Failed("the load failed; see above")
        return printed


class Broker(Server):
    """`ringmain serve` on a directory of its own."""

    def __init__(self, binary: Path, directory: Path, cores: str, settings: dict | None = None):
        self.directory = directory
        io_backend(binary)
        config = directory.with_suffix(".toml")
        lines = [f"{key} = {value}\n" for key, value in (settings or {}).items()]
        config.write_text("".join(lines), encoding="ascii")
        address = "127.0.0.1:0"
        command = [str(binary), "serve", "--config", str(config)]
        if "log.dirs" not in (settings or {}):
            command += ["--data-dir", str(directory)]
        command += ["--listen", address, "--admin", address, "--cores", cores]
        self.command = " ".join(command)
        self.log = directory.with_suffix(".log")
        begun = time.monotonic()
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                ["taskset", "-c", cores, *command], stdout=subprocess.PIPE, stderr=log, text=True
            )
        line = self.process.stdout.readline()
        self.start_seconds = time.monotonic() - begun
        if not line.startswith("ringmain ready "):
            self.process.wait()
            tail = self.log.read_text(errors="replace").strip().splitlines()[-1:]
            raise Failed(f"the broker did not start: {' '.join(tail)}; see {self.log}")
        fields = dict(part.split("=", 1) for part in line.split()[2:])
        self.address = fields["kafka"]
        self.admin = fields["admin"]
