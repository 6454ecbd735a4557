"""The schema registry over HTTPS, with confluent-kafka's client. `app` has the ACLs of `acls.grant`."""

import os
from typing import Any

from clients import Python
from scenario import Program
from secured.issuer import BAD_TOKENS
from secured.programs import Answer, JavaSession
from secured.servers import REGISTRY_PORT, RingmainServers
from secured.stores import EC, SECRET, Authority, password
from waiting import wait_for

Settings = dict[str, str]
SUBJECT = "app-registry-value"


def basic(user: str, secret: str = "") -> Settings:
    return {"basic.auth.user.info": f"{user}:{secret or password(user)}"}


def bearer(token: str) -> Settings:
    return {
        "bearer.auth.credentials.source": "STATIC_TOKEN",
        "bearer.auth.token": token,
        "bearer.auth.logical.cluster": "unused",
        "bearer.auth.identity.pool.id": "unused",
    }


def schema(name: str) -> dict[str, object]:
    return {"type": "fixed", "name": name, "size": 1}


ADMIN = basic("admin")


class Registry:
    """Calls go to the nodes in turn, so that most changes in a cluster are forwarded."""

    def __init__(self, servers: RingmainServers, target: str):
        self.servers, self.calls, python = servers, 0, Python(target)
        with open(servers.home / "registry.log", "w") as log:
            command = python.command(["confluent_registry_secured.py"])
            self.program = Program(command, os.environ | python.environment(), log)

    def attempt(self, login: Settings, do: str, *arguments: object, scheme: str = "https") -> Answer:
        self.calls += 1
        host = self.servers.hosts[self.calls % len(self.servers.hosts)]
        settings = {
            "url": f"{scheme}://{host}:{REGISTRY_PORT}",
            "ssl.ca.location": str(self.servers.authority.certificate),
        }
        return self.program.ask(do, settings=settings | login, arguments=arguments)

    def ask(self, login: Settings, do: str, *arguments: object) -> Any:
        answer = self.attempt(login, do, *arguments)
        assert "result" in answer, f"{do}{arguments}: {answer}"
        return answer["result"]

    def refuses(self, error_code: int, login: Settings, do: str, *arguments: object) -> None:
        """On every node."""
        for _ in self.servers.ids:
            answer = self.attempt(login, do, *arguments)
            found = (answer.get("status"), answer.get("error_code"))
            assert found == (int(str(error_code)[:3]), error_code), f"{do}{arguments}: {answer}"

    def wait_all(self, login: Settings, do: str, *arguments: object, error_code: int | None = None) -> None:
        """Until every node responds with this error, or with a result."""
        answers: list[Answer] = []

        def all_agree() -> bool:
            answers[:] = [self.attempt(login, do, *arguments) for _ in self.servers.ids]
            return all("error" not in it and it.get("error_code") == error_code for it in answers)

        wait_for(all_agree, lambda: f"{error_code or 'success'} of {do}: {answers}", patience_s=30)

    def wait_audit(self, *words: str) -> None:
        def is_logged() -> bool:
            lines = (line for node in self.servers.ids for line in self.servers.log(node).splitlines())
            return any(all(it in line for it in ("audit", "schema registry", *words)) for line in lines)

        wait_for(is_logged, f"a line of the audit log with {words}", patience_s=10)


def logins(registry: Registry) -> None:
    """`admin` is a user of SCRAM only, and `slow` of PLAIN only."""
    tokens = registry.servers.issuer.tokens
    schema_id = registry.ask(basic("app"), "register_schema", SUBJECT, schema("App"))
    for login in (ADMIN, basic("slow"), bearer(tokens["app"])):
        assert registry.ask(login, "get_schema", schema_id) == schema("App")
    registry.refuses(40301, bearer(tokens["app"]), "register_schema", "other-value", schema("App"))
    wrong = [{}, basic("admin", f"wrong-{SECRET}"), basic("nobody")]
    for login in wrong + [bearer(tokens[it]) for it in BAD_TOKENS]:
        registry.refuses(401, login, "get_schema", schema_id)
    registry.refuses(401, {}, "register_schema", SUBJECT, schema("App"))
    answer = registry.attempt({}, "get_subjects", scheme="http")
    assert "error" in answer, f"without TLS: {answer}"
    registry.wait_audit("log-in failed", 'user="admin"')
    registry.wait_audit("changed", 'principal="User:app"', f"register version 1 of subject {SUBJECT}")


def rights(registry: Registry, java: JavaSession) -> None:
    """Each ACL on a topic opens its own calls for that topic's subjects, and no others."""
    user, subject = basic("newcomer"), "orders-value"
    schema_id, hidden_id = (
        registry.ask(ADMIN, "register_schema", name, schema(it))
        for name, it in ((subject, "Order"), ("hidden-value", "Hidden"))
    )
    steps: list[tuple[str, list[tuple[Any, ...]]]] = [
        ("Describe --topic orders", [("get_versions", subject), ("get_schema", schema_id)]),
        ("Write --topic orders", [("register_schema", "orders-key", schema("Key"))]),
        ("AlterConfigs --topic orders", [("set_compatibility", subject, "FULL")]),
        ("Delete --topic orders", [("delete_subject", "orders-key")]),
        ("Alter --cluster", [("set_compatibility", None, "NONE"), ("update_global_mode", "READWRITE")]),
    ]
    assert registry.ask(user, "get_subjects") == []
    for step, (acl, allowed) in enumerate(steps):
        for _, calls in steps[step:]:
            for call in calls:
                registry.refuses(40301, user, *call)
        add = "--add --allow-principal User:newcomer --operation"
        java.tool("kafka-acls", f"{add} {acl}")
        # Nodes apply ACLs in order, so one that knows this later ACL knows both.
        java.tool("kafka-acls", f"{add} Describe --topic step-{step}")
        registry.wait_all(user, "get_versions", f"step-{step}", error_code=40401)
        for call in allowed:
            registry.ask(user, *call)
    assert registry.ask(user, "get_subjects") == [subject]
    assert registry.ask(ADMIN, "get_compatibility", subject) == "FULL"
    assert registry.ask(ADMIN, "get_compatibility") == "NONE"
    registry.refuses(40301, user, "get_schema", hidden_id)
    registry.refuses(40301, user, "get_versions", "hidden-value")
    registry.ask(ADMIN, "register_schema", "hidden-key", schema("Order"))
    assert registry.ask(user, "get_subjects_by_schema_id", schema_id) == [subject]
    topics = " ".join(f"--topic step-{step}" for step in range(len(steps)))
    java.tool("kafka-acls", f"--remove --force --cluster --topic orders {topics}")
    registry.wait_all(user, "get_versions", subject, error_code=40301)
    principal = 'principal="User:newcomer"'
    for operation in ("Describe", "Write", "AlterConfigs", "Delete"):
        registry.wait_audit("denied", principal, f"operation={operation} ", 'resource="orders"')
    registry.wait_audit("denied", principal, "operation=Alter resource_type=Cluster")
    registry.wait_audit("changed", principal, "delete subject orders-key")


def by_default(registry: Registry) -> None:
    """With no listener named, the registry is like the first, which requires a client certificate."""
    servers = registry.servers
    servers.registry_listener = None
    servers.start()
    app = {"ssl.certificate.location": str(servers.client_pem)}
    stranger = Authority(servers.home / "stranger").issue("app", "/O=Test/OU=Clients/CN=App", [], EC)
    registry.wait_all(app, "get_versions", SUBJECT)
    assert registry.ask(app, "get_subjects") == [SUBJECT]
    registry.ask(app, "register_schema", "app-certificate-value", schema("App"))
    registry.refuses(40301, app, "get_versions", "hidden-value")
    for login in ({}, ADMIN, {"ssl.certificate.location": str(stranger)}):
        for scheme in ("https", "http"):
            answer = registry.attempt(login, "get_subjects", scheme=scheme)
            assert "error" in answer, f"{scheme} with {list(login)}: {answer}"
    registry.wait_audit("changed", 'principal="User:app"', "subject app-certificate-value")
    servers.stop()
