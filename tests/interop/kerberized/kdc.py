"""MIT's KDC on loopback, with two realms. All its files, and those of its users, are in one folder."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path

from broker import reserve_port
from secured.stores import password
from waiting import wait_for

REALM = "RINGMAIN.TEST"
PARTNER = "PARTNER.TEST"  # its users can get tickets for the services of REALM
# For checks that wait until a ticket has expired. A service accepts it for the sum of the two.
SHORT_LIFETIME_S = 10
SHORT_CLOCK_SKEW_S = 4
ISSUED = re.compile(r"(AS|TGS)_REQ .* ISSUE: .*, (\S+) for (\S+)$", re.MULTILINE)


def qualified(name: str) -> str:
    return name if "@" in name else f"{name}@{REALM}"


class Kdc:
    def __init__(self, folder: Path, clock_skew_s: int = 300):
        self.folder, self.config = folder, folder / "krb5.conf"
        self.config_without_realms = folder / "krb5-without-realms.conf"
        self.process: subprocess.Popen[bytes] | None = None
        self.reservation = reserve_port()
        self.address = self.reservation.getsockname()
        folder.mkdir()
        self._write_configs(clock_skew_s)
        self.environment = os.environ | {
            "PATH": f"{os.environ['PATH']}:/usr/sbin",
            "KRB5_CONFIG": str(self.config),
            "KRB5_KDC_PROFILE": str(folder / "kdc.conf"),
            "KRB5RCACHEDIR": str(folder),
            # These three never exist.
            "KRB5CCNAME": f"FILE:{folder}/absent/cache",
            "KRB5_KTNAME": f"FILE:{folder}/absent/keytab",
            "KRB5_CLIENT_KTNAME": f"FILE:{folder}/absent/client-keytab",
            # Java would ask DNS for the name of each address.
            "JDK_JAVA_OPTIONS": f"-Djava.security.krb5.conf={self.config} "
            f"-Djdk.net.hosts.file={folder}/hosts",
        }
        for realm in (REALM, PARTNER):
            self.run("kdb5_util", "-r", realm, "-P", password("master"), "create", "-s")
            self._admin(realm, "addprinc", "-pw", password("trust"), f"krbtgt/{REALM}@{PARTNER}")

    def _write_configs(self, clock_skew_s: int) -> None:
        folder, endpoint = self.folder, "{}:{}".format(*self.address)
        (folder / "hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
        defaults = f"""\
[libdefaults]
  default_realm = {REALM}
  dns_lookup_kdc = false
  dns_lookup_realm = false
  dns_canonicalize_hostname = false
  rdns = false
  qualify_shortname = ""
  udp_preference_limit = 1
  kdc_timesync = 0
  clockskew = {clock_skew_s}
"""
        realms = "".join(f"  {realm} = {{\n    kdc = {endpoint}\n  }}\n" for realm in (REALM, PARTNER))
        self.config.write_text(f"{defaults}[realms]\n{realms}")
        self.config_without_realms.write_text(defaults)
        databases = "".join(
            f"  {realm} = {{\n    database_name = {folder}/{realm}.db\n"
            f"    key_stash_file = {folder}/{realm}.stash\n    default_principal_flags = +preauth\n"
            "    max_renewable_life = 1h\n  }\n"
            for realm in (REALM, PARTNER)
        )
        (folder / "kdc.conf").write_text(f"""\
[kdcdefaults]
  kdc_listen = ""
  kdc_tcp_listen = {endpoint}
[logging]
  default = FILE:{folder}/kdc.log
[realms]
{databases}""")

    def run(self, *command: object) -> str:
        words = [str(word) for word in command]
        done = subprocess.run(words, env=self.environment, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def _admin(self, realm: str, *words: object) -> None:
        self.run("kadmin.local", "-r", realm, "-p", "tests", *words)

    def keytab(self, name: str) -> Path:
        """Where `add` puts the principal's key by default."""
        return self.folder / f"{name.replace('/', '_')}.keytab"

    def add(self, name: str, keytab: Path | None = None, is_short_lived: bool = False) -> None:
        lifetime = ["-maxlife", f"{SHORT_LIFETIME_S}s"] if is_short_lived else []
        self._admin(qualified(name).split("@")[1], "addprinc", "-randkey", *lifetime, qualified(name))
        self.new_key(name, keytab or self.keytab(name))

    def new_key(self, name: str, keytab: Path) -> None:
        """Makes the next key version, and appends it to the keytab."""
        self._admin(qualified(name).split("@")[1], "ktadd", "-k", keytab, qualified(name))

    def allow_renewal(self, name: str) -> None:
        for principal in (name, f"krbtgt/{REALM}"):
            self._admin(REALM, "modprinc", "-maxrenewlife", "1h", qualified(principal))

    def new_cache(self) -> Path:
        return self.folder / f"{uuid.uuid4().hex[:8]}.cache"

    def kinit(self, name: str, *services: str) -> Path:
        """A new ticket cache, with tickets for the services too."""
        cache = self.new_cache()
        self.run("kinit", "-c", cache, "-k", "-t", self.keytab(name), qualified(name))
        for service in services:
            self.key_version(cache, service)
        return cache

    def key_version(self, cache: Path, service: str) -> int:
        """Of the cache's ticket for the service, which is fetched if there is none."""
        return int(self.run("kvno", "-c", cache, qualified(service)).split("=")[1])

    def issued(self) -> list[tuple[str, str]]:
        """The client and the service of each ticket so far."""
        return [it[1:] for it in ISSUED.findall((self.folder / "kdc.log").read_text())]

    def start(self) -> None:
        command = ["krb5kdc", "-n", "-r", REALM, "-r", PARTNER]
        with open(self.folder / "kdc.log", "a") as log:
            process = self.process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)

        def listens() -> bool:
            assert process.poll() is None, f"the KDC does not start:\n{(self.folder / 'kdc.log').read_text()}"
            with socket.socket() as probe:
                return probe.connect_ex(self.address) == 0

        wait_for(listens, "the KDC")

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Connections are accepted, but get no response."""
        assert self.process
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def close(self) -> None:
        self.stop()
        self.reservation.close()
