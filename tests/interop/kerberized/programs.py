"""Java, franz-go, kcat and the probe as Kerberos clients."""

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kerberized.kdc import qualified
from kerberized.servers import Kerberized, keytab_jaas, login_module
from secured.programs import Answer, JavaSession, Login, Session, unique
from secured.stores import password
from waiting import PATIENCE_S

INTEROP = Path(__file__).resolve().parent.parent


@dataclass(frozen=True)
class KerberosLogin(Login):
    """With the user's keytab, unless there is a ticket cache."""

    listener: str = "SASL_PLAINTEXT"
    mechanism: str = "GSSAPI"
    cache: Path | None = None
    service: str = "kafka"


def common_properties(servers: Kerberized, login: KerberosLogin) -> dict[str, str]:
    return {
        "bootstrap.servers": servers.bootstrap(login.listener),
        "security.protocol": servers.protocol(login.listener),
        "sasl.mechanism": login.mechanism,
        "sasl.kerberos.service.name": login.service,
    }


def java_properties(servers: Kerberized, login: KerberosLogin) -> dict[str, str]:
    from_cache = login_module(f'useTicketCache=true ticketCache="{login.cache}"')
    from_keytab = keytab_jaas(login.user, servers.kdc.keytab(login.user))
    return common_properties(servers, login) | {
        "sasl.jaas.config": from_cache if login.cache else from_keytab,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(servers.authority.certificate),
    }


def librdkafka_properties(servers: Kerberized, login: KerberosLogin) -> dict[str, str]:
    """A ticket cache is named only by the environment."""
    properties = common_properties(servers, login) | {"ssl.ca.location": str(servers.authority.certificate)}
    if login.mechanism != "GSSAPI":
        return properties | {"sasl.username": login.user, "sasl.password": password(login.user)}
    if login.cache:
        return properties | {"sasl.kerberos.min.time.before.relogin": "0"}
    keytab = str(servers.kdc.keytab(login.user))
    return properties | {"sasl.kerberos.keytab": keytab, "sasl.kerberos.principal": qualified(login.user)}


class Java(JavaSession):
    servers: Kerberized

    def describe(self, login: Login) -> dict[str, str]:
        if isinstance(login, KerberosLogin):
            return java_properties(self.servers, login)
        return super().describe(login)


class FranzGo(Session):
    servers: Kerberized

    def describe(self, login: Login) -> dict[str, str]:
        servers = self.servers
        return {
            "bootstrap": servers.bootstrap(login.listener),
            "tls": login.tls if servers.protocol(login.listener) == "SASL_SSL" else "",
            "authority": str(servers.authority.certificate),
            "mechanism": login.mechanism,
            "user": login.user,
            "keytab": str(servers.kdc.keytab(login.user)),
        }


class Kcat:
    name = "kcat"

    def __init__(self, servers: Kerberized):
        self.servers = servers

    def attempt(
        self, login: KerberosLogin, *words: str, stdin: str = "", prefix: tuple[str, ...] = ()
    ) -> subprocess.CompletedProcess[str]:
        properties = librdkafka_properties(self.servers, login) | {"broker.address.family": "v4"}
        options = [word for key, value in properties.items() for word in ("-X", f"{key}={value}")]
        cache = login.cache or self.servers.kdc.new_cache()
        return subprocess.run(
            [*prefix, "kcat", *options, *words],
            env=self.servers.environment | {"KRB5CCNAME": f"FILE:{cache}"},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
        )

    def run(self, login: KerberosLogin, *words: str, stdin: str = "") -> str:
        done = self.attempt(login, "-m", "60", *words, stdin=stdin)
        assert done.returncode == 0, f"kcat {words} as {login}: {done.stderr}"
        return done.stdout

    def topics(self, login: KerberosLogin) -> dict[str, Any]:
        """The partitions of each topic that the user may describe."""
        return {it["topic"]: it["partitions"] for it in json.loads(self.run(login, "-L", "-J"))["topics"]}

    def produce(self, login: KerberosLogin, topic: str, partition: int = 0) -> list[str]:
        values = [unique("value") for _ in range(3)]
        self.run(login, "-P", "-t", topic, "-p", str(partition), stdin="\n".join(values) + "\n")
        return values

    def consume(self, login: KerberosLogin, topic: str) -> list[str]:
        return self.run(login, "-C", "-t", topic, "-e", "-q", "-X", "fetch.wait.max.ms=10").splitlines()

    def exchange(self, login: KerberosLogin) -> None:
        values, read = self.produce(login, "app-kcat"), self.consume(login, "app-kcat")
        assert read[-len(values) :] == values, f"kcat as {login}: read {read}, not {values}"


def probe(servers: Kerberized, cache: Path, listener: str = "SASL_PLAINTEXT", **fields: object) -> Answer:
    """See probe.py."""
    host, port = servers.address(listener)
    request = {"host": host, "port": port, "service": qualified(servers.service())} | fields
    command = [sys.executable, "-B", "-m", "kerberized.probe", json.dumps(request)]
    environment = servers.environment | {"KRB5CCNAME": f"FILE:{cache}"}
    output = subprocess.check_output(command, cwd=INTEROP, env=environment, timeout=PATIENCE_S)
    return dict(json.loads(output))
