"""`ringmain serve --check`, and the client commands with each kind of client file."""

import re
import subprocess
from pathlib import Path

from kerberized.kdc import REALM
from kerberized.programs import KerberosLogin, java_properties, librdkafka_properties
from kerberized.servers import Kerberized, keytab_jaas, login_module
from secured.programs import unique
from secured.servers import ADMIN_PORT, write_properties
from waiting import PATIENCE_S, wait_for


class Commands:
    """Ringmain's binary as a client of the servers."""

    def __init__(self, binary: str, servers: Kerberized):
        self.binary, self.servers = binary, servers

    def file(self, properties: dict[str, str]) -> Path:
        path = self.servers.home / f"{unique('client')}.properties"
        write_properties(path, dict(properties))
        return path

    def attempt(self, *words: object, stdin: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        command, environment = [self.binary, *map(str, words)], self.servers.environment | variables
        return subprocess.run(
            command, env=environment, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S
        )

    def run(self, *words: object, stdin: str = "", **variables: str) -> str:
        done = self.attempt(*words, stdin=stdin, **variables)
        assert done.returncode == 0, done
        return done.stdout


def log_in(commands: Commands) -> None:
    servers, kdc = commands.servers, commands.servers.kdc
    by_keytab, by_cache = KerberosLogin(), KerberosLogin(cache=kdc.kinit("app"))
    cache_variable = {"KRB5CCNAME": f"FILE:{by_cache.cache}"}
    default_cache = {"sasl.jaas.config": login_module("useTicketCache=true")}
    java_option = {
        "KRB5_CONFIG": str(kdc.config_without_realms),
        "KAFKA_OPTS": f"-Xmx1g -Djava.security.krb5.conf={kdc.config}",
    }
    cases: list[tuple[dict[str, str], dict[str, str]]] = [
        (java_properties(servers, by_keytab), {}),
        (java_properties(servers, KerberosLogin("SASL_SSL")), {}),
        (java_properties(servers, by_cache), {}),
        (java_properties(servers, by_cache) | default_cache, cache_variable),
        (librdkafka_properties(servers, by_keytab), {}),
        (librdkafka_properties(servers, by_cache), cache_variable),
        (java_properties(servers, by_keytab), java_option),
    ]
    for properties, variables in cases:
        value, options = unique("value"), ["app-commands", "--command-config", commands.file(properties)]
        commands.run("produce", *options, stdin=f"{value}\n", **variables)
        read = commands.run("consume", *options, **variables).splitlines()
        assert read[-1:] == [value], f"with {properties} and {variables}: read {read}, not {value}"


def jaas_file(commands: Commands) -> None:
    """Its KafkaClient section goes before the tickets of another user."""
    servers, kdc = commands.servers, commands.servers.kdc
    properties, path = java_properties(servers, KerberosLogin()), servers.home / "client.jaas"
    path.write_text(f"KafkaClient {{ {properties.pop('sasl.jaas.config')} }};")
    words = ["acl", "list", "--command-config", commands.file(properties)]
    tickets = {"KRB5CCNAME": f"FILE:{kdc.kinit('admin')}"}
    commands.run(*words, **tickets)
    done = commands.attempt(*words, **tickets, KAFKA_OPTS=f"-Djava.security.auth.login.config={path}")
    assert done.returncode == 1 and "CLUSTER_AUTHORIZATION_FAILED" in done.stderr, done


def without_credentials(commands: Commands) -> None:
    """The error names the file."""
    servers, kdc = commands.servers, commands.servers.kdc
    absent_cache = kdc.new_cache()
    cases = [
        (java_properties(servers, KerberosLogin(user="nobody")), kdc.keytab("nobody")),
        (librdkafka_properties(servers, KerberosLogin(user="nobody")), kdc.keytab("nobody")),
        (java_properties(servers, KerberosLogin(cache=absent_cache)), absent_cache),
    ]
    for properties, file in cases:
        done = commands.attempt("topic", "list", "--command-config", commands.file(properties))
        assert done.returncode in (1, 2) and str(file) in done.stderr, done


def admin_http(commands: Commands) -> None:
    """The node's admin HTTP has the users of a listener with GSSAPI."""
    servers, kdc = commands.servers, commands.servers.kdc
    address, service = f"{servers.hosts[0]}:{ADMIN_PORT}", f"HTTP/{servers.hosts[0]}"

    def status(user: str, *options: str) -> str:
        curl = ["curl", "-s", "--noproxy", "*", "--negotiate", "-u", ":", "-o", "/dev/null", *options]
        cache = f"KRB5CCNAME=FILE:{kdc.kinit(user)}"
        return kdc.run("env", cache, *curl, "-w", "%{http_code}", f"http://{address}/metrics")

    client = commands.file(java_properties(servers, KerberosLogin(user="admin")))
    words = ["cluster", "status", "--admin", address, "--command-config", client]
    done = commands.attempt(*words)
    assert service in done.stderr and "add its key to the node's keytab" in done.stderr, done
    kdc.add(service, servers.keytab())
    assert "cores of broker 1" in commands.run(*words)
    # A ticket for the Kafka listener counts for nothing here.
    found = [status("admin"), status("app"), status("admin", "--service-name", "kafka")]
    assert found == ["200", "403", "401"], found


def http_challenge_and_replay(commands: Commands) -> None:
    """With --anyauth, curl sends a ticket only after a challenge."""
    servers, kdc = commands.servers, commands.servers.kdc
    curl = ["curl", "-sv", "--stderr", "-", "--noproxy", "*", "-o", "/dev/null"]
    curl.append(f"http://{servers.hosts[0]}:{ADMIN_PORT}/metrics")
    trace = kdc.run("env", f"KRB5CCNAME=FILE:{kdc.kinit('admin')}", *curl, "--anyauth", "-u", ":")
    assert re.findall(r"< HTTP/1.1 (\d+)", trace) == ["401", "200"], trace
    assert re.search(r"< www-authenticate: Negotiate \S+", trace), f"the server has no proof:\n{trace}"
    (used,) = re.findall(r"> (Authorization: Negotiate \S+)", trace)
    assert "< HTTP/1.1 401" in kdc.run(*curl, "-H", used)
    servers.restart(1)
    assert "< HTTP/1.1 401" in kdc.run(*curl, "-H", used)


def renew_cached_ticket(commands: Commands) -> None:
    servers, kdc = commands.servers, commands.servers.kdc
    cache = kdc.new_cache()
    client = commands.file(java_properties(servers, KerberosLogin(cache=cache)))
    kdc.allow_renewal("app")
    kdc.run("kinit", "-c", cache, "-l", "20s", "-r", "1h", "-k", "-t", kdc.keytab("app"), f"app@{REALM}")

    def ticket() -> list[str]:
        listing = subprocess.run(["klist", "-c", cache], env=kdc.environment, capture_output=True, text=True)
        return [line for line in listing.stdout.splitlines() if "krbtgt" in line]

    first = ticket()
    words = [commands.binary, "consume", "app-commands", "--follow", "--command-config", str(client)]
    with subprocess.Popen(words, env=servers.environment, stdout=subprocess.DEVNULL) as consumer:
        try:
            wait_for(lambda: ticket() not in ([], first), "a renewed ticket")
        finally:
            consumer.kill()


def check_keytab(commands: Commands) -> None:
    servers = commands.servers
    config, garbage = servers.home / "checked.properties", servers.home / "garbage.keytab"
    garbage.touch(0o600)
    garbage.write_text("no keytab")

    def check(keytab: Path) -> subprocess.CompletedProcess[str]:
        jaas = {"listener.name.sasl_ssl.gssapi.sasl.jaas.config": keytab_jaas(servers.service(), keytab)}
        write_properties(config, servers.settings(1) | jaas)
        return commands.attempt("serve", "--check", "--config", config)

    done = check(servers.keytab())
    assert done.returncode == 0, done
    for keytab in (servers.home / "absent.keytab", servers.kdc.keytab("app"), garbage):
        done = check(keytab)
        assert done.returncode == 2 and str(keytab) in done.stdout + done.stderr, done
