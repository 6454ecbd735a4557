"""The TLS settings of brokers and clients, which Ringmain and Apache Kafka both accept."""

from pathlib import Path

from secured.stores import EC, RSA, Authority


class Tls:
    """Both brokers name their only client listener PLAINTEXT; the map decides its protocol."""

    def __init__(self, directory: Path):
        self.authority = Authority(directory / "stores")
        self.keystores: dict[str, Path] = {}
        certificate = str(self.authority.certificate)
        self.trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": certificate}
        self.librdkafka = {"security.protocol": "SSL", "ssl.ca.location": certificate}
        self.client_file = directory / "client.properties"
        lines = "".join(f"{key}={it}\n" for key, it in self.trust.items())
        self.client_file.write_text(f"security.protocol=SSL\n{lines}")
        self.client_options = ("--command-config", str(self.client_file))

    def single_node_settings(self) -> dict[str, str]:
        return self.settings("127.0.0.1", "CONTROLLER:PLAINTEXT,PLAINTEXT:SSL", RSA)

    def cluster_node_settings(self, host: str) -> dict[str, str]:
        """With a key that signs fast, since the replication streams of all shards connect at once."""
        mutual = {f"listener.name.{it}.ssl.client.auth": "required" for it in ("controller", "internal")}
        return self.settings(host, "CONTROLLER:SSL,INTERNAL:SSL,PLAINTEXT:SSL", EC) | mutual

    def settings(self, host: str, protocols: str, key: tuple[str, ...]) -> dict[str, str]:
        if host not in self.keystores:
            self.keystores[host] = self.authority.issue(
                f"broker-{len(self.keystores)}", "/CN=broker", [host], key
            )
        return self.trust | {
            "listener.security.protocol.map": protocols,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(self.keystores[host]),
        }
