"""A cluster of the built broker, with the interface of `broker.Broker`."""

import json
import os
import shutil
import socket
import subprocess
import tempfile
import urllib.request

from waiting import wait_for

# Commands must not use the developer's current profile.
os.environ["RINGMAIN_PROFILE"] = ""

CLIENT, CONTROLLER, INTERNAL, ADMIN = range(19092, 19096)
VOTERS = (1, 2, 3)


def reserve_subnet():
    """A loopback subnet, and the socket that keeps other tests out of it."""
    for attempt in range(256):
        subnet = f"127.{1 + os.getpid() % 250}.{attempt}"
        try:
            return subnet, socket.create_server((f"{subnet}.254", CLIENT))
        except OSError:
            continue
    raise AssertionError("no loopback subnet is free")


class Cluster:
    """Three voters, and three replicas of every topic. Node 1 has `cores` cores, the others `other_cores`.

    `bootstrap` and `data` are those of node 1.
    """

    foreign = None

    def __init__(self, binary, config="", cores=2, nodes=3, parent=None, other_cores=1):
        self.binary, self.cores, self.other_cores, self.nodes = binary, cores, other_cores, nodes
        self.ids = range(1, nodes + 1)
        self.subnet, self.reservation = reserve_subnet()
        parent = parent or os.path.dirname(os.path.abspath(binary))
        self.home = tempfile.mkdtemp(prefix="interop-", dir=parent)
        self.bootstrap, self.data = f"{self.subnet}.1:{CLIENT}", self.path(1)
        self.processes = {}
        for node in self.ids:
            with open(self.path(node, ".toml"), "w") as file:
                file.writelines(f"{key} = {json.dumps(it)}\n" for key, it in self.settings(node).items())
                file.write(config)
        try:
            self.start()
        except BaseException:
            self.close(keep_log=True)
            raise

    def path(self, node, suffix=""):
        return os.path.join(self.home, f"node-{node}{suffix}")

    def settings(self, node):
        ports = {"PLAINTEXT": CLIENT, "CONTROLLER": CONTROLLER, "INTERNAL": INTERNAL}
        return {
            "node.id": node,
            "process.roles": "broker,controller" if node in VOTERS else "broker",
            "log.dirs": self.path(node),
            "listeners": ",".join(f"{name}://{self.subnet}.{node}:{port}" for name, port in ports.items()),
            "listener.security.protocol.map": ",".join(f"{name}:PLAINTEXT" for name in ports),
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "INTERNAL",
            "controller.quorum.voters": ",".join(f"{it}@{self.subnet}.{it}:{CONTROLLER}" for it in VOTERS),
            "default.replication.factor": 3,
            "min.insync.replicas": 2,
            # The clients' virtual machines can starve a node for seconds.
            "broker.session.timeout.ms": 20_000,
            "ringmain.admin.listener": f"{self.subnet}.{node}:{ADMIN}",
            "ringmain.commit.log.bytes": 64 << 20,
        }

    def live_bootstrap(self):
        return f"{self.subnet}.{min(self.processes)}:{CLIENT}"

    def cores_of(self, node):
        allowed = sorted(os.sched_getaffinity(0))
        if node == 1:
            return allowed[: self.cores]
        return sorted({allowed[(node + it) % len(allowed)] for it in range(self.other_cores)})

    def command(self, node):
        words = ["--config", self.path(node, ".toml"), "--cores", ",".join(map(str, self.cores_of(node)))]
        return [self.binary, "serve", *words]

    def start(self):
        """Starts the nodes that do not run, and waits for full ISRs."""
        for node in set(self.ids) - set(self.processes):
            with open(self.path(node, ".log"), "a") as log:
                self.processes[node] = subprocess.Popen(self.command(node), stdout=log, stderr=log)
        self.wait_healthy()

    def get(self, node, path):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.subnet}.{node}:{ADMIN}{path}", timeout=30) as response:
            return response.read()

    def status(self, node):
        return json.loads(self.get(node, "/v1/status"))["cluster"]

    def registry_urls(self):
        return [json.loads(self.get(node, "/v1/status"))["schema_registry"]["url"] for node in self.ids]

    def is_healthy(self, node):
        for other, process in self.processes.items():
            assert process.poll() is None, f"node {other} ended with code {process.returncode}"
        try:
            self.get(node, "/readyz")
            status = self.status(node)
        except OSError:
            return False
        degraded = status["under_replicated_partitions"] + status["leaderless_partitions"]
        return [it["state"] for it in status["brokers"]] == ["active"] * self.nodes and not degraded

    def wait_healthy(self):
        wait_for(lambda: all(map(self.is_healthy, self.ids)), "a healthy cluster")

    def terminate(self, nodes):
        for node in nodes:
            self.processes[node].terminate()
        for node in nodes:
            code = self.processes[node].wait(timeout=60)
            del self.processes[node]
            assert code == 0, f"node {node}: a clean stop has exit code 0, not {code}"

    def stop(self):
        if self.processes:
            self.wait_healthy()
            unreplicated = self.status(1)["single_copy_topics"]
            self.terminate(self.ids)
            assert not unreplicated, f"topics with one replica: {unreplicated}"

    def restart(self):
        """A rolling restart."""
        for node in self.ids:
            self.terminate([node])
            self.start()

    def kill(self, node):
        self.processes[node].kill()
        self.processes.pop(node).wait()

    def crash(self):
        """SIGKILL and a new start, for one node after another."""
        for node in self.ids:
            self.kill(node)
            self.start()

    def close(self, keep_log=False):
        for process in self.processes.values():
            process.kill()
            process.wait()
        self.reservation.close()
        if keep_log:
            print(f"the nodes' logs and data are kept in {self.home}")
        else:
            shutil.rmtree(self.home, ignore_errors=True)


class DefaultCluster(Cluster):
    """With the default timeouts and sizes."""

    def settings(self, node):
        settings = super().settings(node)
        del settings["broker.session.timeout.ms"], settings["ringmain.commit.log.bytes"]
        return settings
