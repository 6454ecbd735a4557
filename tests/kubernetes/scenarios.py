"""The life of a release under a producer: installation, upgrades, failures and new addresses."""

import contextlib
import json
import shutil
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from chart import NAME, SECURED, render
from pods import DOMAIN, HOST_IP, RUNTIME_DEFAULT, Cluster, Pod, run
from statefulset import Controller
from waiting import wait_for

BOOTSTRAP = f"{NAME}.{DOMAIN}:9092"
BROKERS = [f"{NAME}-{it}" for it in range(3)]
PASSWORD = "a pass\\word, with ];='$HOME é"
SMALL = {"ringmain.commit.log.bytes": 16 << 20}
ONE_CPU = {"resources": {"limits": {"cpu": 1, "memory": "512Mi"}}}
# A connection to a vanished address is silent, and by default only given up after a minute.
PATIENT = ["-E", "-m60", "-Xsocket.connection.setup.timeout.ms=3000", "-Xsocket.timeout.ms=10000"]


def objects(values: dict) -> dict:
    config, brokers = SMALL | values.get("config", {}), ONE_CPU | values.get("brokers", {})
    return render(values | {"config": config, "brokers": brokers})


def step(text: str) -> None:
    print(f"  {time.strftime('%T')} {text}", flush=True)


def wait_probe(pod: Pod, probe: str) -> None:
    wait_for(lambda: pod.passes(probe), f"the {probe} of {pod.name}")


def wait_ready(cluster: Cluster) -> None:
    for pod in cluster.pods.values():
        wait_probe(pod, "readinessProbe")


def wait_in_sync(cluster: Cluster) -> None:
    def is_in_sync(pod: Pod) -> bool:
        token = cluster.claim(pod.name) / "data/admin-token"
        headers = {"x-ringmain-admin-token": token.read_text()} if token.exists() else {}
        status = json.loads(pod.get("admin", "/v1/status", headers=headers) or "{}").get("cluster")
        is_whole = status and not status["under_replicated_partitions"] + status["leaderless_partitions"]
        return is_whole and all(it["state"] == "active" for it in status["brokers"])

    wait_ready(cluster)
    if len(cluster.pods) > 1:
        wait_for(lambda: all(map(is_in_sync, cluster.pods.values())), "full ISRs")


@contextlib.contextmanager
def release(home: Path, binary: Path, values: dict, secrets: dict | None = None) -> Iterator[Cluster]:
    cluster = Cluster(home, binary, objects(values), secrets or {})
    try:
        if cluster.of_kind("DaemonSet"):
            step("the seccomp installer")
            cluster.create(f"{NAME}-seccomp")
            wait_for((cluster.profiles / "ringmain.json").exists, "the seccomp profile")
            cluster.remove(f"{NAME}-seccomp")
        step("the first start")
        first, *others = cluster.owners()
        pod = cluster.create(first)
        wait_probe(pod, "startupProbe")
        if others:
            assert pod.passes("livenessProbe") and not pod.passes("readinessProbe"), (
                "ready without the others"
            )
            assert pod.pre_stop().wait(60) == 0, "a node that does not serve has no reason to wait"
        for name in others:
            cluster.create(name)
        wait_in_sync(cluster)
        assert "Seccomp:\t2" in pod.execute("cat", "/proc/1/status")
        create = ["topic", "create", "orders", "--partitions", "6"]
        wait_for(lambda: resolves(f"{first}.{NAME}-nodes.{DOMAIN}"), "DNS")
        pod.execute("ringmain", *create)
        yield cluster
    finally:
        cluster.close()


def resolves(name: str) -> bool:
    with contextlib.suppress(OSError):
        return bool(socket.gethostbyname(name))
    return False


class Load:
    """One idempotent librdkafka producer and one group consumer, which outlive every pod."""

    def __init__(self, home: Path, bootstrap: str, settings: dict[str, str] | None = None) -> None:
        self.kcat = ["kcat", "-b", bootstrap, *(f"-X{key}={it}" for key, it in (settings or {}).items())]
        self.sent, self.received = 0, set()
        wait_for(
            lambda: subprocess.run([*self.kcat, "-L"], capture_output=True).returncode == 0, "the service"
        )
        produce = ["-P", "-t", "orders", "-Xenable.idempotence=true", "-Xsticky.partitioning.linger.ms=0"]
        consume = ["-dtopic", "-q", "-u", "-Xauto.offset.reset=earliest", "-G", "billing", "orders"]
        with (home / "kcat.log").open("a") as log:
            self.producer = subprocess.Popen(
                [*self.kcat, *PATIENT, *produce], stdin=subprocess.PIPE, stderr=log
            )
            self.consumer = subprocess.Popen(
                [*self.kcat, *PATIENT, *consume], stdout=subprocess.PIPE, stderr=log
            )
        self.is_done = threading.Event()
        self.writer = threading.Thread(target=self.write, daemon=True)
        self.writer.start()
        threading.Thread(target=lambda: [self.received.add(int(it)) for it in self.consumer.stdout]).start()

    def write(self) -> None:
        while not self.is_done.wait(0.05):
            self.producer.stdin.write(b"%0500d\n" % self.sent)
            self.producer.stdin.flush()
            self.sent += 1

    def wait_progress(self) -> None:
        wanted = set(range(self.sent + 20))
        wait_for(lambda: wanted <= self.received, lambda: f"{len(wanted - self.received)} records", 300)

    def __enter__(self) -> "Load":
        return self

    def __exit__(self, error: type | None, *_: object) -> None:
        try:
            if error is None:
                self.wait_progress()
            self.is_done.set()
            if error is None:
                self.writer.join()
                self.producer.stdin.close()
                assert self.producer.wait(120) == 0, "records were not delivered"
                # The bootstrap name may still have a former address.
                stored = sorted(map(int, run(*self.kcat, *PATIENT, "-Ceq", "-t", "orders").split()))
                assert stored == list(range(self.sent)), f"{len(stored)} records are stored, of {self.sent}"
                step(f"each of {self.sent} records is stored once")
        finally:
            for process in (self.producer, self.consumer):
                process.kill()
                process.wait()


def delete(cluster: Cluster, name: str) -> None:
    pod = cluster.pods[name]
    assert pod.pre_stop().wait(120) == 0, f"the pre-stop hook of {name} failed"
    pod.terminate()
    cluster.remove(name)


def upgrade(cluster: Cluster, values: dict) -> None:
    """As a StatefulSet does, this goes on as soon as a pod is ready."""
    step("a rolling update, each pod to a new address")
    cluster.objects = objects(values)
    for name, owner in reversed(cluster.owners().items()):
        assert owner["spec"]["template"] != cluster.pods[name].template, f"{name} would not be replaced"
        delete(cluster, name)
        wait_probe(cluster.create(name), "readinessProbe")


@contextlib.contextmanager
def expect_log(pod: Pod, text: str) -> Iterator[None]:
    """After the block, waits for `text` in what the pod has logged since the block began."""
    start = pod.log.stat().st_size
    yield
    wait_for(lambda: text.encode() in pod.log.read_bytes()[start:], f"{pod.name} to log `{text}`")


@contextlib.contextmanager
def pre_stop_in_election(
    pod: Pod, other_voter: Pod, timeout: int | None = None
) -> Iterator[subprocess.Popen]:
    step("the hook begins during a controller election")
    other_voter.signal("STOP")
    wait_for(lambda: not pod.passes("readinessProbe"), "the loss of the controller")
    hook = pod.pre_stop(timeout)
    time.sleep(3 + (timeout or 0))
    yield hook
    other_voter.signal("CONT")


def end_wait(pod: Pod, hook: subprocess.Popen) -> None:
    with expect_log(pod, "as requested"):
        pod.execute("touch", "/run/ringmain/stop-now")
        assert hook.wait(60) == 0
    pod.execute("rm", "/run/ringmain/stop-now")


def hook_waits(cluster: Cluster, failed: str, stopping: str, paused: str | None = None) -> None:
    step(f"{failed} vanishes, and {stopping} may not stop until it is back")
    wait_in_sync(cluster)
    cluster.remove(failed)
    pod = cluster.pods[stopping]
    with expect_log(pod, "cannot be stopped safely"):
        if paused:
            with pre_stop_in_election(pod, cluster.pods[paused]) as hook:
                assert hook.poll() is None, f"{pod.name} would stop, and lose the quorum"
        else:
            hook = pod.pre_stop()
    assert hook.poll() is None
    cluster.create(failed)
    assert hook.wait(120) == 0
    pod.terminate()
    cluster.remove(stopping)
    cluster.create(stopping)
    wait_in_sync(cluster)


def swap_addresses(cluster: Cluster) -> None:
    step("all pods are killed, and return at each other's addresses")
    names, addresses = list(cluster.pods), [it.ip for it in cluster.pods.values()]
    for name in names:
        cluster.remove(name)
    for name, ip in zip(names, addresses[1:] + addresses[:1], strict=True):
        cluster.create(name, ip)
    wait_in_sync(cluster)


def plain(home: Path, binary: Path) -> None:
    with release(home, binary, {}) as cluster, Load(home, BOOTSTRAP) as load:
        load.wait_progress()
        values = {"config": {"log.retention.ms": "3d"}}
        upgrade(cluster, values)
        load.wait_progress()
        hook_waits(cluster, BROKERS[0], BROKERS[1])
        hook_waits(cluster, BROKERS[0], BROKERS[1], paused=BROKERS[2])
        swap_addresses(cluster)
        load.wait_progress()

        step("a pod loses its volume")
        cluster.remove(BROKERS[2])
        shutil.rmtree(cluster.claim(BROKERS[2]))
        cluster.create(BROKERS[2])
        wait_in_sync(cluster)
        # librdkafka 2.0 stays on a follower if leadership returns to a broker that it is just leaving.
        load.wait_progress()

        step("a fourth broker is added, and removed")
        cluster.objects = objects(values | {"brokers": {"replicas": 4}})
        fourth = cluster.create(f"{NAME}-3")
        wait_in_sync(cluster)
        wait_for(lambda: resolves(f"{fourth.name}.{NAME}-nodes.{DOMAIN}"), "DNS")
        first = cluster.pods[BROKERS[0]]
        first.execute("ringmain", "cluster", "rebalance")
        assert any(cluster.claim(fourth.name).glob("data/orders-*"))
        first.execute("ringmain", "cluster", "decommission", "3")
        delete(cluster, fourth.name)
        first.execute("ringmain", "cluster", "unregister", "3")
        wait_in_sync(cluster)


def certificate(home: Path, key: list[str]) -> dict[str, str]:
    """A secret like cert-manager's, whose key is in PKCS1 or SEC1 form."""
    request = ["openssl", "req", "-x509", "-days", "2", "-noenc"]
    authority = ["-CA", home / "ca.crt", "-CAkey", home / "ca.key", "-addext", "basicConstraints=CA:FALSE"]
    if not (home / "ca.crt").exists():
        run(*request, "-subj", "/CN=ca", "-keyout", home / "ca.key", "-out", home / "ca.crt")
    names = f"subjectAltName=DNS:*.{NAME}-nodes.{DOMAIN},DNS:{NAME}.{DOMAIN},IP:{HOST_IP}"
    files = ["-keyout", home / "tls.key", "-out", home / "tls.crt"]
    run(*request, *authority, *key, *files, "-subj", "/CN=ringmain", "-addext", names)
    secret = {it: (home / it).read_text() for it in ("ca.crt", "tls.crt")}
    return secret | {"tls.key": run("openssl", "pkey", "-traditional", "-in", home / "tls.key")}


def secrets(home: Path) -> dict:
    passwords = {"admin-password": f"\ufeff{PASSWORD}\r\n", "node-password": 'with "quotes"\\'}
    return {"tls": certificate(home, ["-newkey", "rsa:2048"]), "sasl": passwords}


def login(home: Path) -> dict[str, str]:
    return {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(home / "ca.crt"),
        "ssl.endpoint.identification.algorithm": "none",  # librdkafka 2.0 cannot match an IP address
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin",
        "sasl.password": PASSWORD,
    }


def assert_refused(address: str, settings: dict[str, str]) -> None:
    command = ["kcat", "-b", address, "-L", "-m", "3", *(f"-X{key}={it}" for key, it in settings.items())]
    assert subprocess.run(command, capture_output=True).returncode != 0, f"{address} admits {settings}"


def secured(home: Path, binary: Path) -> None:
    values = SECURED | {"external": {"enabled": True}}
    outside = f"{HOST_IP}:31090"
    with release(home, binary, values, secrets(home)) as cluster, Load(home, outside, login(home)) as load:
        step("a client outside, with TLS and SCRAM")
        brokers = json.loads(run(*load.kcat, "-L", "-J"))["brokers"]
        assert {it["id"]: it["name"] for it in brokers} == {it: f"{HOST_IP}:{31090 + it}" for it in range(3)}
        load.wait_progress()
        assert_refused(outside, login(home) | {"sasl.password": "wrong"})
        assert_refused(f"{BROKERS[0]}.{NAME}-nodes.{DOMAIN}:9094", login(home))

        step("a renewed certificate takes effect without a restart")
        renewed = certificate(home, ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"])
        cluster.secrets["tls"] = renewed
        for pod in cluster.pods.values():
            pod.project_volumes()
        wait_for(
            lambda: all(
                ssl.get_server_certificate((HOST_IP, 31090 + it)) == renewed["tls.crt"] for it in range(3)
            ),
            "the new certificate",
        )
        upgrade(cluster, values | {"config": {"num.partitions": 2}})
        wait_in_sync(cluster)
        for pod in cluster.pods.values():
            assert "ringmain_quorum_voters" in pod.get("admin", "/metrics")
            assert "pass\\word" not in pod.log.read_text()

        step("probes and the pre-stop hook work with a secured admin listener")
        upgrade(cluster, values | {"admin": {"secured": True}})
        delete(cluster, BROKERS[0])
        cluster.create(BROKERS[0])
        wait_in_sync(cluster)
        assert not any(pod.get("admin", "/metrics") for pod in cluster.pods.values())


def controllers(home: Path, binary: Path) -> None:
    values = SECURED | {"controllers": {"enabled": True}}
    with release(home, binary, values, secrets(home)) as cluster, Load(home, BOOTSTRAP, login(home)) as load:
        assert sorted(it["id"] for it in json.loads(run(*load.kcat, "-L", "-J"))["brokers"]) == [0, 1, 2]
        load.wait_progress()
        upgrade(cluster, values | {"config": {"num.partitions": 2}})
        hook_waits(cluster, f"{NAME}-controller-0", f"{NAME}-controller-1")
        swap_addresses(cluster)


def sasl_without_tls(home: Path, binary: Path) -> None:
    values = {"sasl": SECURED["sasl"], "brokers": {"replicas": 1}}
    with release(home, binary, values, secrets(home)) as cluster:
        step("a command in the pod may send a credential")
        pod = cluster.pods[BROKERS[0]]
        pod.execute("ringmain", "user", "create", "alice", "--password-stdin", stdin="secret")
        assert "alice" in pod.execute("ringmain", "user", "list")


def single(home: Path, binary: Path) -> None:
    values = {"tls": {"secretName": "tls", "clientAuth": "required"}}
    anonymous = {"security.protocol": "SSL", "ssl.ca.location": str(home / "ca.crt")}
    client = anonymous | {"ssl.certificate.location": home / "tls.crt", "ssl.key.location": home / "tls.key"}
    one = values | {"brokers": {"replicas": 1}}
    with release(home, binary, one, secrets(home)) as cluster, Load(home, BOOTSTRAP, client) as load:
        load.wait_progress()
        assert_refused(BOOTSTRAP, anonymous)
        step("one node with mutual TLS grows to three")
        cluster.objects = objects(values)
        for name in BROKERS[1:]:
            cluster.create(name)
        delete(cluster, BROKERS[0])
        cluster.create(BROKERS[0])
        wait_in_sync(cluster)


def assert_held(controller: Controller, name: str, seconds: int) -> None:
    pod = controller.cluster.pods[name]
    for _ in range(seconds):
        controller.sync()
        assert pod.process.poll() is None, f"{name} was stopped, which lost the quorum"
        time.sleep(1)
    assert list(controller.hooks) == [name]


def stop_together(cluster: Cluster, names: list[str], code: int) -> None:
    step(f"{len(names)} hooks begin together, and end one at a time with exit code {code}")
    hooks = {name: cluster.pods[name].pre_stop() for name in names}

    def ended() -> list[str]:
        return [name for name, hook in hooks.items() if hook.poll() is not None]

    while hooks:
        wait_for(ended, "a hook to end")
        time.sleep(3)
        (name,) = ended()
        assert hooks.pop(name).returncode == code
        cluster.pods[name].terminate()
        cluster.remove(name)
        assert not ended(), f"{ended()} would stop while {name} is down"
        wait_probe(cluster.create(name), "readinessProbe")
    wait_in_sync(cluster)


def rollout(home: Path, binary: Path) -> None:
    timeout = 8
    values = {"preStop": {"timeoutSeconds": timeout}}
    with release(home, binary, values) as cluster:
        controller = Controller(cluster, NAME)
        with Load(home, BOOTSTRAP) as load:
            load.wait_progress()
            step("an update begins while pod 0 is down, and pod 2 serves beyond its timeout")
            controller.break_pod(BROKERS[0])
            cluster.objects = objects(values | {"config": {"num.partitions": 2}})
            assert_held(controller, BROKERS[2], 3 * timeout)
            cluster.pods[BROKERS[1]].execute("ringmain", "topic", "create", "later", "--replicas", "2")
            load.wait_progress()
            cluster.pods[BROKERS[1]].execute("ringmain", "topic", "delete", "later", "--yes")

            step("pod 0 is deleted and returns with the new template, and the update ends")
            controller.delete(BROKERS[0])
            controller.sync()
            assert cluster.pods[BROKERS[0]].template == controller.wanted["spec"]["template"], "not updated"
            wait_for(controller.sync, "the update")
            wait_in_sync(cluster)

        stop_together(cluster, BROKERS, code=0)
        cluster.pods[BROKERS[0]].execute("ringmain", "topic", "create", "all", "-c", "min.insync.replicas=3")
        stop_together(cluster, BROKERS[:2], code=1)
        cluster.pods[BROKERS[0]].execute("ringmain", "topic", "delete", "all", "--yes")

        step("an operator ends the wait")
        controller.break_pod(BROKERS[0])
        pod = cluster.pods[BROKERS[2]]
        end_wait(pod, pod.pre_stop())
        with pre_stop_in_election(pod, cluster.pods[BROKERS[1]]) as hook:
            end_wait(pod, hook)
        for name in BROKERS[1:]:
            wait_probe(cluster.pods[name], "readinessProbe")

        step("an election outlasts the hook's timeout")
        election = pre_stop_in_election(pod, cluster.pods[BROKERS[1]], timeout=4)
        with expect_log(pod, "keeps serving until another voter is back"), election as hook:
            assert hook.poll() is None, f"{pod.name} would stop, and lose the quorum"
        end_wait(pod, hook)
        wait_probe(cluster.pods[BROKERS[1]], "readinessProbe")

        step("all pods are deleted while one is down, and before the services, as with their namespace")
        for name in BROKERS:
            controller.delete(name)
        wait_for(controller.stop_pods, "the last pods to stop")


def assert_start_refused(cluster: Cluster, name: str, values: dict, reason: str) -> None:
    cluster.objects = objects(values)
    pod = cluster.create(name)
    assert pod.process.wait(60) != 0
    output = pod.log.read_text().rpartition("---- starts at")[2]
    assert reason in output, output
    cluster.remove(name)


def assert_epoll(cluster: Cluster) -> None:
    for pod in cluster.pods.values():
        assert json.loads(pod.get("admin", "/v1/status"))["io_backend"] == "epoll"


def assert_io_uring_required(cluster: Cluster, name: str, brokers: dict) -> None:
    step("under a Localhost profile that blocks io_uring, a node does not fall back")
    cluster.profiles.mkdir(parents=True, exist_ok=True)
    (cluster.profiles / "blocking.json").write_text(json.dumps(RUNTIME_DEFAULT))
    values = {"brokers": brokers, "seccomp": {"localhostProfile": "blocking.json"}}
    assert_start_refused(cluster, name, values, "io_uring")


def restricted(home: Path, binary: Path) -> None:
    brokers = {"rackLabel": "zone", "storage": {"extraDisks": [{"name": "b"}, {"name": "c"}]}}
    values = {"seccomp": {"type": "RuntimeDefault"}, "brokers": brokers}
    two_disks = values | {"brokers": brokers | {"storage": {"extraDisks": [{"name": "c"}]}}}
    last = BROKERS[2]
    with release(home, binary, values) as cluster, Load(home, BOOTSTRAP) as load:
        step("RuntimeDefault, three disks, and no rack label")
        assert_epoll(cluster)
        load.wait_progress()
        wait_in_sync(cluster)
        for name, pod in cluster.pods.items():
            assert "WARNING: the label zone (brokers.rackLabel) is missing" in pod.log.read_text()
            for volume in ("data", "disk-b", "disk-c"):
                assert any(cluster.claim(name, volume).glob("data/orders-*")), f"{volume} of {name} is unused"

        step("a node refuses to start without a disk that has data, or without a required rack")
        delete(cluster, last)
        assert_start_refused(cluster, last, two_disks, "/var/lib/ringmain-b/data")
        strict = values | {"brokers": brokers | {"rackRequired": True}}
        assert_start_refused(cluster, last, strict | {"podLabels": {"zone": ""}}, "rackRequired is set")
        assert_io_uring_required(cluster, last, brokers)

        step("it starts with a rack, and then without a drained disk")
        cluster.objects = objects(strict | {"podLabels": {"zone": "east"}})
        pod = cluster.create(last)
        wait_in_sync(cluster)
        assert "broker.rack=east\n" in pod.execute("cat", "/run/ringmain/server.properties")
        wait_for(lambda: f"{pod.ip} {last}." in Path("/etc/hosts").read_text(), "DNS")
        pod.execute("ringmain", "disk", "drain", "/var/lib/ringmain-b/data", "--node", "2")
        delete(cluster, last)
        cluster.objects = objects(two_disks)
        cluster.create(last)
        wait_in_sync(cluster)


ALL = {it.__name__: it for it in (plain, secured, sasl_without_tls, controllers, single, rollout, restricted)}
