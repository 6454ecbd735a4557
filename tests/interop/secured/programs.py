"""The client programs. Each answers JSON lines on stdin, and makes new connections for each request.

exchange  login topic group values pause_ms
          Produces the values, then reads the topic from its start in the new group, up to the last of them.
          Answers `values`, all that it read. `Session.describe` lists the fields of `login`.

Any answer may be `error` instead, with the client's own text. java/Secured.java has more requests.
"""

import uuid
from dataclasses import dataclass
from typing import Any

from clients import LANGUAGES
from scenario import Program
from secured.servers import LISTENERS, PACKAGE, Servers, jaas, write_properties
from secured.stores import STORE_PASSWORD, password
from waiting import wait_for

Answer = dict[str, Any]
PROGRAMS = {
    "java": ("java", "Secured"),
    "librdkafka": ("python", "confluent_secured.py"),
    "franz-go": ("go", "franzsecured"),
    "kafkajs": ("node", "kafkajs-secured.js"),
}
TOOLS = {
    "kafka-acls": "org.apache.kafka.tools.AclCommand",
    "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
    "kafka-delegation-tokens": "org.apache.kafka.tools.DelegationTokenCommand",
}


@dataclass(frozen=True)
class Login:
    """Without a mechanism, by the certificate of `app`. With OAUTHBEARER, `user` names a token."""

    listener: str = "SASL_SSL"
    mechanism: str = "PLAIN"
    user: str = "app"
    password: str = ""  # by default the right one
    tls: str = "TLSv1.3"
    is_token: bool = False  # `user` and `password` are a delegation token's; only for Java

    def __str__(self) -> str:
        return f"{self.user} on {self.listener} by {self.mechanism or self.tls}"


ADMIN = Login(mechanism="SCRAM-SHA-256", user="admin")


def unique(prefix: str) -> str:
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


class Session:
    """One running client program."""

    def __init__(self, name: str, servers: Servers, target: str):
        self.name, self.servers = name, servers
        language, program = PROGRAMS[name]
        runner = LANGUAGES[language](target)
        with open(servers.home / f"{name}.log", "w") as log:
            self.program = Program(runner.command([program]), servers.environment | runner.environment(), log)

    def describe(self, login: Login) -> dict[str, str]:
        servers, protocol = self.servers, LISTENERS[login.listener][0]
        is_oauth = login.mechanism == "OAUTHBEARER"
        return {
            "bootstrap": servers.endpoint(login.listener),
            "protocol": protocol,
            "tls": login.tls if protocol.endswith("SSL") else "",
            "authority": str(servers.authority.certificate),
            "keystore": "" if login.mechanism else str(servers.client_pem),
            "mechanism": login.mechanism,
            "user": login.user,
            "password": servers.issuer.tokens[login.user]
            if is_oauth
            else login.password or password(login.user),
        }

    def attempt(self, do: str, login: Login, **request: object) -> Answer:
        return self.program.ask(do, login=self.describe(login), **request)

    def ask(self, do: str, login: Login, **request: object) -> Answer:
        answer = self.attempt(do, login, **request)
        assert "error" not in answer, f"{self.name}: {do} as {login}: {answer['error']}"
        return answer

    def exchange_request(self, count: int = 3, pause_ms: int = 0) -> dict[str, Any]:
        values = [unique("value") for _ in range(count)]
        return {"topic": f"app-{self.name}", "group": unique("app"), "values": values, "pause_ms": pause_ms}

    def exchange(self, login: Login, count: int = 3, pause_ms: int = 0) -> Answer:
        request = self.exchange_request(count, pause_ms)
        answer = self.ask("exchange", login, **request)
        read = answer["values"][-count:]
        assert read == request["values"], f"{self.name} as {login}: read {read}, not {request['values']}"
        return answer


class JavaSession(Session):
    """Also runs Kafka's tools, which saves a JVM for each call."""

    def describe(self, login: Login) -> dict[str, str]:
        """Java's own properties."""
        servers, plain = self.servers, super().describe(login)
        properties = {
            "bootstrap.servers": plain["bootstrap"],
            "security.protocol": plain["protocol"],
            "ssl.enabled.protocols": login.tls,
            "ssl.truststore.type": "PKCS12",
            "ssl.truststore.location": str(servers.truststore),
            "ssl.truststore.password": STORE_PASSWORD,
        }
        if not login.mechanism:
            return properties | {"ssl.keystore.type": "PEM", "ssl.keystore.location": plain["keystore"]}
        options = {"username": login.user, "password": plain["password"]}
        if login.is_token:
            options["tokenauth"] = "true"
        if login.mechanism == "OAUTHBEARER":
            options = {"clientId": login.user, "clientSecret": "unused"}
            properties["sasl.oauthbearer.token.endpoint.url"] = f"{servers.issuer.url}/token"
            handler = f"{PACKAGE}.oauthbearer.OAuthBearerLoginCallbackHandler"
            properties["sasl.login.callback.handler.class"] = handler
        config = jaas(login.mechanism, **options)
        return properties | {"sasl.mechanism": login.mechanism, "sasl.jaas.config": config}

    def wait_outcome(self, error: str | None, do: str, login: Login, **request: object) -> None:
        """Repeats a request until it fails with `error`, or succeeds: changes reach nodes with a delay."""
        answers: list[Answer] = []

        def is_expected() -> bool:
            answers.append(self.attempt(do, login, **request))
            return error in answers[-1].get("error", "") if error else "error" not in answers[-1]

        def missing() -> str:
            return f"{error or 'success'} of {do} as {login}; the last answer: {answers[-1]}"

        wait_for(is_expected, missing, patience_s=2)

    def try_tool(self, name: str, line: str, login: Login) -> Answer:
        """Runs the tool at the last node; `line` is split at spaces."""
        config = self.servers.home / "admin.properties"
        properties: dict[str, object] = dict(self.describe(login))
        del properties["bootstrap.servers"]
        write_properties(config, properties)
        bootstrap = self.servers.endpoint(login.listener, self.servers.ids[-1])
        words = ["--bootstrap-server", bootstrap, "--command-config", str(config), *line.split()]
        return self.ask("tool", login, name=TOOLS[name], words=words)

    def tool(self, name: str, line: str, login: Login = ADMIN) -> str:
        """What the tool prints. It must succeed."""
        answer = self.try_tool(name, line, login)
        assert answer["code"] == 0, f"{name} {line}: exit code {answer['code']}\n{answer['output']}"
        return answer["output"]

    def wait_tool(
        self, name: str, line: str, present: tuple[str, ...] = (), absent: tuple[str, ...] = ()
    ) -> None:
        outputs: list[str] = []

        def matches() -> bool:
            outputs.append(self.tool(name, line))
            return all(it in outputs[-1] for it in present) and not any(it in outputs[-1] for it in absent)

        wait_for(
            matches, lambda: f"{present} without {absent} from {name} {line}:\n{outputs[-1]}", patience_s=1
        )
