"""A broker under test: the built one, or a foreign one for checking the tests themselves."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import urllib.request

from waiting import wait_for

# Commands must not use the developer's current profile.
os.environ["RINGMAIN_PROFILE"] = ""


class Broker:
    """Starts `ringmain serve` on one core or two, or stands for RINGMAIN_TEST_BOOTSTRAP.

    With a foreign broker RINGMAIN_TEST_DATA names its data directory, if its files can be read.
    """

    nodes = 1

    def __init__(self, binary, config="", cores=2, disks=1):
        self.foreign = os.environ.get("RINGMAIN_TEST_BOOTSTRAP")
        self.process = None
        if self.foreign:
            self.bootstrap = self.foreign
            self.data = os.environ.get("RINGMAIN_TEST_DATA")
            return
        parent = os.path.dirname(os.path.abspath(binary))
        self.home = tempfile.mkdtemp(prefix="interop-", dir=parent)
        self.binary, self.cores = binary, cores
        self.data = os.path.join(self.home, "data")
        self.dirs = data_dirs(self.data, disks)
        self.config = os.path.join(self.home, "ringmain.toml")
        with open(self.config, "w") as file:
            file.write(config)
        self.reserved = [reserve_port(), reserve_port()]
        self.listen, self.admin = (f"127.0.0.1:{it.getsockname()[1]}" for it in self.reserved)
        self.start()

    def start(self):
        cores = sorted(os.sched_getaffinity(0))[: self.cores]
        log = open(os.path.join(self.home, "log"), "a")
        self.process = subprocess.Popen(
            [
                self.binary, "serve", "--listen", self.listen, "--admin", self.admin,
                "--override", f"log.dirs={','.join(self.dirs)}", "--config", self.config,
                "--cores", ",".join(str(core) for core in cores),
            ],
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
        )
        watchdog = threading.Timer(60, self.process.kill)
        watchdog.start()
        line = self.process.stdout.readline()
        watchdog.cancel()
        match = re.match(r"ringmain ready kafka=(\S+) admin=(\S+) ", line)
        if not match:
            with open(log.name) as file:
                raise AssertionError(f"no ready line but {line!r}; the log:\n{file.read()}")
        self.bootstrap, self.admin = match.group(1), match.group(2)
        self.listen = self.bootstrap

    def registry_urls(self):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.admin}/v1/status", timeout=30) as response:
            return [json.load(response)["schema_registry"]["url"]]

    def stop(self):
        """SIGTERM; the exit code must be 0. A foreign broker stays."""
        if self.process:
            self.process.send_signal(signal.SIGTERM)
            code = self.process.wait(timeout=60)
            self.process = None
            assert code == 0, f"a clean stop has exit code 0, not {code}"

    def restart(self):
        if not self.foreign:
            self.stop()
            self.start()

    def crash(self):
        """SIGKILL, and a new start."""
        if not self.foreign:
            self.process.kill()
            self.process.wait()
            self.start()

    def close(self, keep_log=False):
        if self.process:
            self.process.kill()
            self.process.wait()
        if not self.foreign:
            if keep_log:
                with open(os.path.join(self.home, "log")) as file:
                    print("---- log of the broker ----", file.read()[-20000:], sep="\n")
            shutil.rmtree(self.home, ignore_errors=True)


def data_dirs(first, count):
    return [first, *(f"{first}-{number}" for number in range(2, count + 1))]


def reserve_port():
    """While this socket lives, only a broker that names its port gets it, also after a restart."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    return reserved


def free_address():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


class ApacheKafka:
    """Apache Kafka itself: what passes here and fails above is our bug."""

    foreign = True
    nodes = 1

    def __init__(self, kafka, settings={}, disks=1):
        self.home = tempfile.mkdtemp(prefix="kafka-", dir=os.path.dirname(kafka.jars))
        self.data = os.path.join(self.home, "data")
        self.dirs = data_dirs(self.data, disks)
        self.java = kafka.java
        self.config = os.path.join(self.home, "server.properties")
        self.bootstrap, controller = free_address(), free_address()
        self.controller = controller
        lines = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{controller}",
            "advertised.listeners": f"PLAINTEXT://{self.bootstrap}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "controller.quorum.voters": f"1@{controller}",
            "log.dirs": ",".join(self.dirs),
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "share.coordinator.state.topic.replication.factor": 1,
            "share.coordinator.state.topic.min.isr": 1,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            # The quorum of one elects itself at once.
            "controller.quorum.election.timeout.ms": 100,
            "initial.broker.registration.timeout.ms": 120_000,
            **settings,
        }
        with open(self.config, "w") as file:
            file.writelines(f"{key}={value}\n" for key, value in lines.items())
        self.process = None
        self.run("kafka.tools.StorageTool", "format", "-t", "cmluZ21haW4tdGVzdHMtMQ", "-c", self.config)
        assert self.process.wait(timeout=120) == 0, self.log()
        self.start()

    def run(self, *words):
        with open(os.path.join(self.home, "log"), "a") as log:
            self.process = subprocess.Popen([*self.java, *words], stdout=log, stderr=log)

    def log(self):
        with open(os.path.join(self.home, "log")) as file:
            return file.read()[-20000:]

    def start(self):
        self.run("kafka.Kafka", self.config)
        host, port = self.bootstrap.split(":")

        def listens():
            assert self.process.poll() is None, f"Apache Kafka does not start; its log:\n{self.log()}"
            with socket.socket() as probe:
                return probe.connect_ex((host, int(port))) == 0

        wait_for(listens, "Apache Kafka")

    def stop(self):
        self.process.terminate()
        self.process.wait(timeout=60)

    def restart(self):
        self.stop()
        self.start()

    crash = restart

    def close(self, keep_log=False):
        self.process.kill()
        self.process.wait()
        if keep_log:
            print("---- log of Apache Kafka ----", self.log(), sep="\n")
        shutil.rmtree(self.home, ignore_errors=True)
