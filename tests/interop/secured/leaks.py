"""No password or token in what a broker tells or logs."""

from secured.programs import JavaSession
from secured.servers import Servers
from secured.stores import SECRET


def assert_no_secret(servers: Servers, text: str, where: str) -> None:
    # Apache Kafka logs a token whose signature is wrong.
    tokens = [] if servers.is_kafka else servers.issuer.tokens.values()
    secrets = [SECRET, *servers.token_hmacs, *(token.rsplit(".", 1)[1] for token in tokens)]
    lines = [line for line in text.splitlines() if any(secret in line for secret in secrets)]
    assert not lines, f"secrets in {where}: {lines[:5]}"


def in_configs(java: JavaSession) -> None:
    text = java.tool("kafka-configs", "--describe --all --broker 1")
    assert "ssl.keystore.password=null sensitive=true" in text, text
    assert_no_secret(java.servers, text, "kafka-configs --describe --all")


def in_logs(servers: Servers) -> None:
    for node in servers.ids:
        assert_no_secret(servers, servers.log(node), f"the log of node {node}")
