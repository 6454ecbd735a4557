"""The brokers that `run` compares, and what they are installed from."""

import contextlib
import itertools
import os
import signal
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

from install import install
from measuring import Broker, Failed, Server

from broker import ApacheKafka

HERE = Path(__file__).resolve().parent

# What Kafka's documentation recommends under "Java Version".
KAFKA_JVM = """-Xmx6g -Xms6g -XX:MetaspaceSize=96m -XX:+UseG1GC -XX:MaxGCPauseMillis=20
    -XX:InitiatingHeapOccupancyPercent=35 -XX:G1HeapRegionSize=16M -XX:MinMetaspaceFreeRatio=50
    -XX:MaxMetaspaceFreeRatio=80 -XX:+ExplicitGCInvokesConcurrent""".split()
# What its start script says where nothing else is asked for.
KAFKA_JVM_SHIPPED = """-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20
    -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent""".split()
WRITE_BACK_SECONDS_MAX = 180
EPOLL = {"ringmain.io.backend": '"epoll"'}
KAFKA_SETTINGS = {
    # As in the config/server.properties that it ships.
    "num.network.threads": 3,
    "num.io.threads": 8,
    "socket.request.max.bytes": 104857600,
    # The kernel sizes them, as it does Ringmain's; the shipped 100 KiB slow large requests down.
    "socket.send.buffer.bytes": -1,
    "socket.receive.buffer.bytes": -1,
    # The default, which tests keep smaller.
    "log.cleaner.dedupe.buffer.size": 134217728,
    # So that the files of one run are gone before the next.
    "log.segment.delete.delay.ms": 0,
    # It sleeps while others are measured, and is to be there again at once.
    "broker.session.timeout.ms": 3_600_000,
}


@dataclass
class Tools:
    """Programs that are installed or built below `target`."""

    ringmain: Path
    target: Path
    java: list[str] = field(default_factory=list)
    floor: Path = Path()
    client: Path = Path()

    def install_kafka(self) -> None:
        manifest = HERE / "pom.xml"
        jars = self.target / "java"
        copy = ["dependency:copy-dependencies", f"-DoutputDirectory={jars}"]
        command = ["mvn", "-q", "-B", "-f", str(manifest), *copy]
        run_or_fail(lambda: install(jars, manifest, command, is_exclusive=True))
        quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        self.java = ["java", quiet, "-cp", f"{jars}/*"]

    def install(self, with_client: bool) -> None:
        self.install_kafka()
        self.floor = self.compile("floor.rs", "rustc", "--edition=2024", "-O")
        if with_client:
            libraries = ("-lrdkafka", "-lpthread")
            self.client = self.compile("client.c", "cc", "-O2", libraries=libraries)

    def compile(self, source: str, *command: str, libraries: tuple = ()) -> Path:
        program = self.target / Path(source).stem
        folder = self.target / f"{program.name}-built"
        words = [*command, "-o", str(program), str(HERE / source), *libraries]
        run_or_fail(lambda: install(folder, HERE / source, words))
        return program

    def java_program(self, source: str, *jvm: str) -> list[str]:
        """Compiles a class against Kafka's jars, and returns the command that runs it."""
        *java, jars = self.java
        name = Path(source).stem
        folder = self.target / f"{name}-built"
        words = ["javac", "-proc:none", "-cp", jars, "-d", str(folder), str(HERE / source)]
        run_or_fail(lambda: install(folder, HERE / source, words))
        return [*java, f"{jars}:{folder}", *jvm, name]

    def chart_python(self) -> Path:
        """The interpreter of a virtual environment that has matplotlib."""
        venv, manifest = self.target / "charts-venv", HERE / "requirements.txt"
        python = venv / "bin" / "python"
        pip = [str(python), "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
        try:
            if not (venv / "installed").exists():
                subprocess.run([sys.executable, "-m", "venv", str(venv)], check=True)
            with contextlib.redirect_stdout(sys.stderr):
                install(venv, manifest, [*pip, "--requirement", str(manifest)])
        except subprocess.SubprocessError as error:
            raise Failed(f"cannot install matplotlib: {error}; on Debian it needs python3-venv") from error
        return python

    def kafka_version(self) -> str:
        jar = next((self.target / "java").glob("kafka-clients-*.jar"))
        return jar.stem.removeprefix("kafka-clients-")


def run_or_fail(step: Callable[[], None]) -> None:
    try:
        with contextlib.redirect_stdout(sys.stderr):
            step()
    except (subprocess.CalledProcessError, FileNotFoundError) as error:
        needs = (
            "java, mvn, rustc, cc and librdkafka-dev (on Debian: default-jdk-headless, maven, gcc)"
        )
        raise Failed(f"an installation failed: {error}; it needs {needs}") from error


# ---- Servers -----------------------------------------------------------------------------------


class Kafka(Server):
    """Apache Kafka, one node that is broker and controller."""

    def __init__(self, tools: Tools, core: str, jvm: list[str], settings: dict | None = None):
        java = ["taskset", "-c", core, tools.java[0], *jvm, *tools.java[1:]]
        kafka = SimpleNamespace(jars=str(tools.target / "java"), java=java)
        self.kafka = ApacheKafka(kafka, KAFKA_SETTINGS | (settings or {}))
        self.directory = Path(self.kafka.data)
        self.log = Path(self.kafka.home) / "log"
        self.address = self.kafka.bootstrap

    @property
    def process(self) -> subprocess.Popen:
        return self.kafka.process

    def start_again(self) -> float:
        """Seconds until it answers."""
        self.kafka.stop()
        begun = time.monotonic()
        self.kafka.start()
        wait_for_answer(self.address)
        return time.monotonic() - begun

    def close(self) -> None:
        self.kafka.close()


class Floor(Server):
    """`floor.rs` on a file of its own."""

    def __init__(self, tools: Tools, core: str, directory: Path, mode: str):
        self.directory = directory
        directory.mkdir()
        self.log = directory / "stderr"
        command = ["taskset", "-c", core, str(tools.floor), str(directory / "floor.log"), mode]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
        line = self.process.stdout.readline()
        if not line.startswith("floor ready "):
            self.process.wait()
            raise Failed(f"the floor did not start: {self.log.read_text(errors='replace').strip()}")
        self.address = line.strip().split("kafka=")[1]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


class Ringmain(Broker):
    """The broker as it is without a configuration."""

    def __init__(self, tools: Tools, core: str, directory: Path, settings: dict[str, str] | None = None):
        self.again = (tools.ringmain, directory, core, settings)
        super().__init__(*self.again)

    def start_again(self) -> float:
        """Seconds until it answers."""
        self.stop()
        begun = time.monotonic()
        super().__init__(*self.again)
        wait_for_answer(self.address)
        return time.monotonic() - begun

    def close(self) -> None:
        if self.process.poll() is None:
            self.stop()


def wait_for_answer(address: str) -> None:
    """Asks for the versions of the protocol until there is an answer."""
    host, port = address.split(":")
    request = struct.pack(">ihhih", 10, 18, 0, 1, -1)
    for _ in range(12_000):
        with contextlib.suppress(OSError), socket.create_connection((host, int(port)), 5) as stream:
            stream.sendall(request)
            if len(stream.recv(8)) == 8:
                return
        time.sleep(0.005)
    raise Failed(f"{address} does not answer")


# ---- What is compared --------------------------------------------------------------------------


@dataclass
class System:
    """A server, with the settings of the topics that are made on it."""

    name: str
    server: Server
    tools: Tools
    topic_settings: tuple[str, ...] = ()
    client_options: tuple[str, ...] = ()

    numbers = itertools.count(1)

    def servers(self) -> list[Server]:
        return [self.server]

    @contextlib.contextmanager
    def awake(self) -> Iterator[None]:
        """The only time at which it runs: an idle JVM takes some hundredths of a core."""
        for server in self.servers():
            server.process.send_signal(signal.SIGCONT)
        try:
            yield
        finally:
            for server in self.servers():
                server.process.send_signal(signal.SIGSTOP)

    @contextlib.contextmanager
    def topic(self, partitions: int) -> Iterator[str]:
        """A new topic, gone afterwards. The floor reads the number of partitions off its name."""
        name = f"peers-{os.getpid()}-{next(self.numbers)}-{partitions}"
        if isinstance(self.server, Floor):
            yield name
            return
        self.create_topic(name, partitions)
        try:
            self.write_to_each_partition(name, partitions)
            yield name
        finally:
            self.ringmain("topic", "delete", name, "--yes", "--timeout", "120")

    def create_topic(self, name: str, partitions: int) -> None:
        settings = [word for setting in self.topic_settings for word in ("--config", setting)]
        self.ringmain("topic", "create", name, "--partitions", str(partitions), *settings, "--timeout", "120")

    def write_to_each_partition(self, topic: str, partitions: int) -> None:
        """Kafka names leaders that do not know it yet: for a moment they refuse."""
        records = ["--batch-bytes", "1", "--records", str(partitions)]
        self.ringmain("bench", "produce", "--topic", topic, *records)

    def ringmain(self, *words: str) -> None:
        command = [str(self.tools.ringmain), *words, "--bootstrap", self.server.address]
        command += self.client_options
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failed(f"{self.name}: {' '.join(words[:2])}: {done.stderr.strip()}")

    def drop_page_cache(self) -> None:
        """What was written goes to the disk, and out of the kernel's memory."""
        os.sync()
        self.drop_clean_pages()

    def drop_clean_pages(self, topic: str | None = None) -> None:
        """Of all logs, or of one topic and the backlog. It also starts the writeback of their dirty pages."""
        home = self.server.directory
        for path in [*self.segments(topic), *home.glob("backlog/*.log")] if topic else home.rglob("*.log"):
            # A backlog file is removed once it is written back.
            with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def segments(self, topic: str) -> Iterator[Path]:
        return self.server.directory.glob(f"{topic}-[0-9]*/*.log")

    def await_write_back(self) -> None:
        """Until Ringmain's backlog is empty."""
        deadline = time.monotonic() + WRITE_BACK_SECONDS_MAX
        while any(sum(it.metrics().get("backlog_bytes", [])) for it in self.servers()):
            if time.monotonic() > deadline:
                raise Failed(f"{self.name}: the backlog is not empty after {WRITE_BACK_SECONDS_MAX} s")
            time.sleep(0.5)


def start_systems(tools: Tools, core: str, directory: Path, names: list[str]) -> Iterator[System]:
    """All of them at once. Each is to sleep until it is `awake`."""
    kafka = None
    for name in names:
        match name:
            case "ringmain" | "epoll":
                server = Ringmain(tools, core, directory / name, EPOLL if name == "epoll" else None)
                yield System(name, server, tools)
            case "kafka" | "kafka-flush":
                kafka = kafka or Kafka(tools, core, KAFKA_JVM)
                every = ("flush.messages=1",) if name == "kafka-flush" else ()
                yield System(name, kafka, tools, every)
            case "floor" | "floor-direct":
                mode = "direct" if name == "floor-direct" else "cached"
                yield System(name, Floor(tools, core, directory / name, mode), tools)
