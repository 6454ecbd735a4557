"""Nodes and links outlive their tickets."""

import json
import time
from typing import Any

from kerberized.commands import Commands
from kerberized.kdc import REALM, SHORT_CLOCK_SKEW_S, SHORT_LIFETIME_S, Kdc, qualified
from kerberized.programs import Kcat, KerberosLogin, java_properties, librdkafka_properties, probe
from kerberized.servers import PROXIED, PROXIED_SERVICE, Kerberized
from waiting import wait_for

ADMIN = KerberosLogin(user="admin")
EXPIRY_S = SHORT_LIFETIME_S + SHORT_CLOCK_SKEW_S + 1
TICKET_GRANTING = f"krbtgt/{REALM}"


def outlive_tickets(kdc: Kdc) -> int:
    """Waits until no service accepts the short-lived tickets issued so far, and returns the count of all."""
    count = len(kdc.issued())
    time.sleep(EXPIRY_S)
    return count


def assert_issued(kdc: Kdc, start: int, client: str, *services: str) -> None:
    issued = kdc.issued()[start:]
    for service in services:
        assert (qualified(client), qualified(service)) in issued, (
            f"no ticket of {client} for {service}: {issued}"
        )


def replicate(kcat: Kcat, topic: str) -> None:
    """Each node leads a partition of the new topic, and the others follow it."""
    nodes = list(kcat.servers.ids)
    values = [value for partition, _ in enumerate(nodes) for value in kcat.produce(ADMIN, topic, partition)]
    partitions = kcat.topics(ADMIN)[topic]
    assert sorted(it["leader"] for it in partitions) == nodes, partitions
    assert is_in_sync(partitions, len(nodes)), partitions
    assert sorted(kcat.consume(ADMIN, topic)) == sorted(values)


def is_in_sync(partitions: list[Any], nodes: int) -> bool:
    return all(len(it["isrs"]) == nodes for it in partitions)


def nodes_replicate(kcat: Kcat) -> None:
    nodes = len(kcat.servers.ids)
    wait_for(lambda: len(json.loads(kcat.run(ADMIN, "-L", "-J"))["brokers"]) == nodes, "all brokers", 10)
    replicate(kcat, "before")


def session_outlives_ticket(servers: Kerberized) -> None:
    answer = probe(servers, servers.kdc.kinit("admin"), hold_s=EXPIRY_S)
    assert (answer["outcome"], answer["lifetime_ms"]) == ("served", 0), answer


def restarted_node_is_dialed(kcat: Kcat, start: int) -> None:
    """`start` is from `outlive_tickets`."""
    servers = kcat.servers
    *others, restarted = servers.ids
    servers.restart(restarted)
    wait_for(lambda: is_in_sync(kcat.topics(ADMIN)["before"], len(servers.ids)), "full ISRs", 20)
    replicate(kcat, "after")
    for node in others:
        assert_issued(servers.kdc, start, servers.service(node), TICKET_GRANTING, servers.service(restarted))


def nodes_outlast_hung_kdc(kcat: Kcat) -> None:
    """Two nodes serve while their tickets expire and they dial the third, which waits for its own."""
    servers, login = kcat.servers, KerberosLogin(mechanism="SCRAM-SHA-256", user="admin")
    with servers.kdc.paused():
        outlive_tickets(servers.kdc)
        servers.relaunch(servers.ids[-1])
        for partition in range(len(servers.ids)):
            values = kcat.produce(login, "before", partition)
            assert set(values) <= set(kcat.consume(login, "before"))
    servers.wait_until_ready()
    wait_for(lambda: is_in_sync(kcat.topics(ADMIN)["before"], len(servers.ids)), "full ISRs", 20)
    replicate(kcat, "after-outage")


def untried_change_is_refused(commands: Commands) -> None:
    """Without the KDC, a node cannot see that the new rule would refuse the others."""
    servers, login = commands.servers, KerberosLogin(mechanism="SCRAM-SHA-256", user="admin")
    client = commands.file(librdkafka_properties(servers, login))
    rule = "listener.name.internal.sasl.kerberos.principal.to.local.rules=RULE:[1:$1](nobody)"
    words = ["config", "set", rule, "--broker", 1, "--command-config", client]
    servers.kdc.stop()
    try:
        outlive_tickets(servers.kdc)
        done = commands.attempt(*words)
    finally:
        servers.kdc.start()
    assert done.returncode and "would cut the node off" in done.stderr and "KDC" in done.stderr, done


class Link:
    """The link `old`, which reaches its source through the proxy."""

    TOPIC = "copied"

    def __init__(self, source: Kerberized, target: Commands):
        self.source, self.target, self.values = source, target, list[str]()
        # With a ticket that lasts through an outage of the KDC.
        cache = source.kdc.kinit("admin", target.servers.service())
        self.admin = target.file(java_properties(target.servers, KerberosLogin(cache=cache)))

    def produce(self) -> None:
        self.values += Kcat(self.source).produce(ADMIN, self.TOPIC)

    def status(self, *words: str) -> str:
        return self.target.run("link", "status", "old", "--command-config", self.admin, *words)

    def wait_for_copy(self) -> None:
        kcat = Kcat(self.target.servers)

        def is_copied() -> bool:
            return self.TOPIC in kcat.topics(ADMIN) and kcat.consume(ADMIN, self.TOPIC) == self.values

        wait_for(is_copied, lambda: f"the copy:\n{self.status()}", patience_s=15)

    def copies(self) -> None:
        self.produce()
        client = self.target.file(java_properties(self.source, KerberosLogin(PROXIED, user="link")))
        source = ["--source", self.source.proxy.endpoint, "--command-config", client]
        target = ["--bootstrap", self.target.servers.endpoint(ADMIN.listener), "--target-config", self.admin]
        self.target.run("link", "create", "old", "--topic", self.TOPIC, *source, *target)
        self.source.kdc.keytab("link").unlink()  # the nodes have their own copy
        self.wait_for_copy()

    def copies_with_new_tickets(self) -> None:
        start = outlive_tickets(self.source.kdc)
        self.source.proxy.disconnect_all()
        self.produce()
        self.wait_for_copy()
        assert_issued(self.source.kdc, start, "link", TICKET_GRANTING, PROXIED_SERVICE)

    def resumes_after_kdc_outage(self) -> None:
        kdc = self.source.kdc
        kdc.stop()
        try:
            outlive_tickets(kdc)
            self.source.proxy.disconnect_all()
            wait_for(lambda: "KDC" in self.status(), lambda: f"the KDC in:\n{self.status()}", patience_s=15)
        finally:
            kdc.start()
        self.produce()
        self.wait_for_copy()

    def resumes_after_restart(self) -> None:
        self.target.servers.restart(1)
        self.produce()
        self.wait_for_copy()
