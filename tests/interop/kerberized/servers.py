"""The servers of run-security, with GSSAPI added to their SASL listeners."""

from pathlib import Path

from kerberized.kdc import PARTNER, REALM, Kdc, qualified
from kerberized.proxy import Proxy
from secured.servers import LISTENERS, KafkaServers, RingmainServers, Servers

# Clients reach this listener of a single node as `localhost`, through the proxy.
PROXIED, PROXIED_PORT = "PROXIED", 19090
PROXIED_SERVICE = "kafka/localhost"
RULES = [
    f"RULE:[2:$1-$2@$0](.*-Ops@{REALM})s/@.*///L",
    f"RULE:[1:$1@$0](Bob@{PARTNER})s/(.*)@.*/partner-$1/",
    "DEFAULT",
]


def login_module(options: str) -> str:
    return f"com.sun.security.auth.module.Krb5LoginModule required {options};"


def keytab_jaas(name: str, keytab: Path) -> str:
    return login_module(f'useKeyTab=true storeKey=true keyTab="{keytab}" principal="{qualified(name)}"')


class Kerberized(Servers):
    """Each node has its own principal and keytab. Several nodes log in to each other with them."""

    def join(self, kdc: Kdc, is_short_lived: bool = False) -> None:
        """Call this before `start`."""
        self.kdc, self.environment = kdc, kdc.environment
        self.proxy = Proxy((self.hosts[0], PROXIED_PORT))
        self.overrides: dict[str, object] = {}
        for node in self.ids:
            kdc.add(self.service(node), self.keytab(node), is_short_lived)

    def service(self, node: int = 1) -> str:
        return f"kafka/{self.hosts[node - 1]}"

    def keytab(self, node: int = 1) -> Path:
        return self.home / f"node-{node}.keytab"

    def add_proxied_listener(self) -> None:
        self.kdc.add(PROXIED_SERVICE, self.keytab())
        settings = self.settings(1)
        additions = {
            "listeners": f"{PROXIED}://{self.hosts[0]}:{PROXIED_PORT}",
            "advertised.listeners": f"{PROXIED}://{self.proxy.endpoint}",
            "listener.security.protocol.map": f"{PROXIED}:SASL_PLAINTEXT",
        }
        self.overrides |= {key: f"{settings[key]},{value}" for key, value in additions.items()}
        self.overrides |= {
            "listener.name.proxied.sasl.enabled.mechanisms": "GSSAPI",
            "listener.name.proxied.gssapi.sasl.jaas.config": keytab_jaas(PROXIED_SERVICE, self.keytab()),
            "listener.name.proxied.sasl.kerberos.principal.to.local.rules": "RULE:[1:$1]",
        }

    def bootstrap(self, listener: str) -> str:
        return self.proxy.endpoint if listener == PROXIED else self.endpoint(listener)

    def protocol(self, listener: str) -> str:
        return "SASL_PLAINTEXT" if listener == PROXIED else LISTENERS[listener][0]

    def settings(self, node: int) -> dict[str, object]:
        unused = ("oauthbearer", ".plain.", "schema.registry")
        settings = {
            key: it for key, it in super().settings(node).items() if not any(w in key for w in unused)
        }
        settings |= {
            # Kafka's tools log in with SCRAM.
            "sasl.enabled.mechanisms": "GSSAPI,SCRAM-SHA-256",
            "sasl.kerberos.service.name": "kafka",
            "sasl.kerberos.principal.to.local.rules": ",".join(RULES),
            "super.users": "User:admin;User:node;User:kafka",
        }
        listeners = ["sasl_plaintext", "sasl_ssl", "reauth"]
        if len(self.ids) > 1:
            listeners += ["internal", "controller"]
            protocols = str(settings["listener.security.protocol.map"])
            del settings["listener.name.internal.scram-sha-512.sasl.jaas.config"]
            # Both mechanisms between nodes are GSSAPI by default.
            del settings["sasl.mechanism.inter.broker.protocol"]
            settings |= {
                "listener.security.protocol.map": protocols.replace("LLER:SSL", "LLER:SASL_PLAINTEXT"),
                "listener.name.internal.sasl.enabled.mechanisms": "GSSAPI",
                "listener.name.controller.sasl.enabled.mechanisms": "GSSAPI",
                "sasl.kerberos.min.time.before.relogin": 1000,
                "num.partitions": len(self.ids),
                "min.insync.replicas": 2,
            }
        for name in listeners:
            config = keytab_jaas(self.service(node), self.keytab(node))
            settings[f"listener.name.{name}.gssapi.sasl.jaas.config"] = config
        return settings | self.overrides

    def close(self) -> None:
        super().close()
        self.proxy.close()


class KerberizedRingmain(Kerberized, RingmainServers):
    pass


class KerberizedKafka(Kerberized, KafkaServers):
    pass
