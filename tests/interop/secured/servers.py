"""Nodes of Ringmain or of Apache Kafka, started from the same secured server.properties."""

import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from nodes import reserve_subnet
from secured import issuer
from secured.stores import EC, STORE_PASSWORD, Authority, password
from waiting import wait_for

# The protocol and the port of each listener.
LISTENERS = {
    "SSL": ("SSL", 19092),
    "TLS12": ("SSL", 19091),  # librdkafka has no setting for the version
    "SASL_SSL": ("SASL_SSL", 19093),
    "SASL_PLAINTEXT": ("SASL_PLAINTEXT", 19094),
    "REAUTH": ("SASL_SSL", 19095),
    "INTERNAL": ("SASL_SSL", 19096),
    "CONTROLLER": ("SSL", 19097),
}
ADMIN_PORT = 19098
REGISTRY_PORT = 19099
SCRAM = ("SCRAM-SHA-256", "SCRAM-SHA-512")
MECHANISMS = ("PLAIN", *SCRAM, "OAUTHBEARER")
PLAIN_USERS = ("app", "slow", "newcomer")
INITIAL_USERS = [
    f"{mechanism}=[name={user},password={password(user)}]" for mechanism in SCRAM for user in ("admin", "app")
]
NODE_SUBJECT = "/O=Test/OU=Brokers/CN=Node"
REAUTH_MS = 2000
QUOTA_BURST_SECONDS = 2
PACKAGE = "org.apache.kafka.common.security"


def jaas(mechanism: str, **options: str) -> str:
    module = {"PLAIN": "plain.Plain", "OAUTHBEARER": "oauthbearer.OAuthBearer"}.get(mechanism, "scram.Scram")
    words = "".join(f' {key}="{value}"' for key, value in options.items())
    return f"{PACKAGE}.{module}LoginModule required{words};"


def write_properties(path: Path, settings: dict[str, object]) -> None:
    path.touch(0o600)
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))


class Servers:
    is_kafka = False

    def __init__(self, home: Path, nodes: int):
        self.home, self.ids = home, range(1, nodes + 1)
        self.subnet, self.reservation = reserve_subnet()
        self.hosts = [f"{self.subnet}.{node}" for node in self.ids]
        self.processes: list[subprocess.Popen[bytes]] = []
        self.environment = dict(os.environ)  # of nodes and clients
        self.token_hmacs: list[str] = []
        self.authority = Authority(home / "stores")
        with ThreadPoolExecutor() as pool:
            truststore = pool.submit(self.authority.truststore)
            self.pem = self.authority.issue("node", NODE_SUBJECT, self.hosts)
            keystore = pool.submit(self.authority.keystore, "node")
            self.client_pem = self.authority.issue("app", "/O=Test/OU=Clients/CN=App", [], EC)
            self.issuer = issuer.Issuer(home)
        self.keystore, self.truststore = keystore.result(), truststore.result()

    def address(self, listener: str, node: int = 1) -> tuple[str, int]:
        return self.hosts[node - 1], LISTENERS[listener][1]

    def endpoint(self, listener: str, node: int = 1) -> str:
        return "{}:{}".format(*self.address(listener, node))

    def settings(self, node: int) -> dict[str, object]:
        replicas = len(self.ids)
        listeners = [f"{name}://{self.endpoint(name, node)}" for name in LISTENERS]
        settings: dict[str, object] = {
            "process.roles": "broker,controller",
            "node.id": node,
            "log.dirs": self.home / f"node-{node}",
            "listeners": ",".join(listeners),
            "advertised.listeners": ",".join(listeners[:-1]),
            "listener.security.protocol.map": ",".join(f"{name}:{it[0]}" for name, it in LISTENERS.items()),
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(
                f"{it}@{self.endpoint('CONTROLLER', it)}" for it in self.ids
            ),
            "inter.broker.listener.name": "INTERNAL",
            "broker.session.timeout.ms": 20_000,
            "default.replication.factor": replicas,
            "offsets.topic.replication.factor": replicas,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.replication.factor": replicas,
            "transaction.state.log.min.isr": min(replicas, 2),
            "transaction.state.log.num.partitions": 3,
            "group.initial.rebalance.delay.ms": 0,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin;User:node",
            "delegation.token.secret.key": password("tokens"),
            "quota.window.num": QUOTA_BURST_SECONDS,
            "quota.window.size.seconds": 1,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.pem,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.authority.certificate,
            "ssl.principal.mapping.rules": "RULE:^CN=([^,]+),OU=(Brokers|Clients),O=Test$/$1/L,DEFAULT",
            "listener.name.ssl.ssl.client.auth": "required",
            "listener.name.tls12.ssl.client.auth": "required",
            "listener.name.tls12.ssl.enabled.protocols": "TLSv1.2",
            "listener.name.controller.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": ",".join(MECHANISMS),
            "sasl.oauthbearer.jwks.endpoint.url": f"{self.issuer.url}/jwks",
            "sasl.oauthbearer.jwks.endpoint.refresh.ms": 2000,
            "sasl.oauthbearer.expected.audience": issuer.AUDIENCE,
            "sasl.oauthbearer.expected.issuer": issuer.NAME,
            # The default of Kafka 4.1.1 checks no signature, audience or issuer.
            "sasl.oauthbearer.jwt.validator.class": f"{PACKAGE}.oauthbearer.BrokerJwtValidator",
            "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
            "listener.name.internal.sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.internal.scram-sha-512.sasl.jaas.config": jaas(
                "SCRAM-SHA-512", username="admin", password=password("admin")
            ),
            "listener.name.reauth.connections.max.reauth.ms": REAUTH_MS,
        }
        for name in ("ssl", "controller"):
            for store, path in (("keystore", self.keystore), ("truststore", self.truststore)):
                prefix = f"listener.name.{name}.ssl.{store}"
                settings |= {f"{prefix}.type": "PKCS12", f"{prefix}.location": path}
                settings[f"{prefix}.password"] = STORE_PASSWORD
        for name in ("sasl_ssl", "sasl_plaintext", "reauth"):
            for mechanism in MECHANISMS:
                users = {f"user_{it}": password(it) for it in PLAIN_USERS if mechanism == "PLAIN"}
                key = f"listener.name.{name}.{mechanism.lower()}.sasl.jaas.config"
                settings[key] = jaas(mechanism, **users)
            key = f"listener.name.{name}.oauthbearer.sasl.server.callback.handler.class"
            settings[key] = f"{PACKAGE}.oauthbearer.OAuthBearerValidatorCallbackHandler"
        return settings

    def command(self, node: int, config: Path) -> list[str]:
        raise NotImplementedError

    def is_ready(self, node: int) -> bool:
        raise NotImplementedError

    def launch(self, node: int) -> subprocess.Popen[bytes]:
        config = self.home / f"server-{node}.properties"
        write_properties(config, self.settings(node))
        command = self.command(node, config)
        with open(self.home / f"node-{node}.log", "a") as log:
            return subprocess.Popen(command, stdout=log, stderr=log, env=self.environment)

    def start(self) -> None:
        for node in self.ids:
            self.processes.append(self.launch(node))
        self.wait_until_ready()

    def relaunch(self, node: int) -> None:
        self.processes[node - 1].terminate()
        self.processes[node - 1].wait(timeout=60)
        self.processes[node - 1] = self.launch(node)

    def restart(self, node: int) -> None:
        self.relaunch(node)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        def are_ready() -> bool:
            for node, process in zip(self.ids, self.processes, strict=True):
                assert process.poll() is None, f"node {node} does not start:\n{self.log(node)[-3000:]}"
            return all(map(self.is_ready, self.ids))

        wait_for(are_ready, "the nodes to start")

    def log(self, node: int) -> str:
        return (self.home / f"node-{node}.log").read_text(errors="replace")

    def stop(self) -> None:
        self.close()

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self.reservation.close()


class RingmainServers(Servers):
    def __init__(self, home: Path, nodes: int, binary: str):
        super().__init__(home, nodes)
        self.binary = binary
        self.registry_listener: str | None = "SASL_SSL"
        self.starts = dict.fromkeys(self.ids, 0)

    def settings(self, node: int) -> dict[str, object]:
        settings = super().settings(node)
        settings["ringmain.scram.initial.users"] = ";".join(INITIAL_USERS)
        settings["ringmain.schema.registry.listen"] = f"{self.hosts[node - 1]}:{REGISTRY_PORT}"
        if self.registry_listener:
            settings["ringmain.schema.registry.security.listener"] = self.registry_listener
        return settings

    def start(self) -> None:
        self.processes.clear()
        super().start()

    def launch(self, node: int) -> subprocess.Popen[bytes]:
        self.starts[node] += 1
        return super().launch(node)

    def command(self, node: int, config: Path) -> list[str]:
        allowed = sorted(os.sched_getaffinity(0))
        cores = allowed[:2] if node == 1 else [allowed[node % len(allowed)]]
        words = ["--cores", ",".join(map(str, cores)), "--admin", f"{self.hosts[node - 1]}:{ADMIN_PORT}"]
        words += ["--override", f"ringmain.commit.log.bytes={16 << 20}"]
        return [self.binary, "serve", "--config", str(config), *words]

    def is_ready(self, node: int) -> bool:
        return self.log(node).count("ringmain ready ") == self.starts[node]

    def stop(self) -> None:
        for process in self.processes:
            process.terminate()
        codes = [process.wait(timeout=60) for process in self.processes]
        assert not any(codes), f"a clean stop has exit code 0, not {codes}"


class KafkaServers(Servers):
    is_kafka = True

    def __init__(self, home: Path, nodes: int, java: list[str]):
        super().__init__(home, nodes)
        self.java = [*java, f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self.issuer.url}/jwks"]

    def command(self, node: int, config: Path) -> list[str]:
        """Also formats a new node's directory."""
        words = ["kafka.tools.StorageTool", "format", "-t", "cmluZ21haW4tdGVzdHMtMQ", "-c", str(config)]
        words += [word for user in INITIAL_USERS for word in ("--add-scram", user)]
        if not (self.home / f"node-{node}").exists():
            subprocess.run([*self.java, *words], check=True, stdout=subprocess.DEVNULL, timeout=300)
        return [*self.java, "kafka.Kafka", str(config)]

    def is_ready(self, node: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(self.address("SASL_SSL", node)) == 0
