"""Certificates, key stores and passwords for one run."""

import secrets
import subprocess
from pathlib import Path

# Part of every password, so that one search finds any of them.
SECRET = f"secret{secrets.token_hex(6)}"
STORE_PASSWORD = f"store-{SECRET}"
RSA = ("rsa:2048",)
EC = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")


def password(user: str) -> str:
    return f"{user}-{SECRET}"


class Authority:
    """A certificate authority. Its files are in `folder`."""

    def __init__(self, folder: Path):
        self.folder = folder
        folder.mkdir()
        self.certificate = folder / "ca.crt"
        self._request("ca", "/CN=Test CA", EC)

    def issue(self, name: str, subject: str, hosts: list[str], key: tuple[str, ...] = RSA) -> Path:
        """Writes NAME.key and NAME.crt, and returns NAME.pem, which has both."""
        words = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=critical,CA:FALSE"]
        if hosts:
            words += ["-addext", "subjectAltName=" + ",".join(f"IP:{host}" for host in hosts)]
        self._request(name, subject, key, *words)
        both = self.folder / f"{name}.pem"
        both.touch(0o600)
        both.write_text(both.with_suffix(".key").read_text() + both.with_suffix(".crt").read_text())
        return both

    def keystore(self, name: str) -> Path:
        """An issued key as PKCS12, encoded and encrypted by keytool."""
        export = ["pkcs12", "-export", "-in", f"{name}.pem", "-certfile", "ca.crt", "-name", name]
        self._run("openssl", *export, "-out", f"{name}.pfx", "-passout", f"pass:{STORE_PASSWORD}")
        source = ["-srckeystore", f"{name}.pfx", "-srcstorepass", STORE_PASSWORD]
        return self._keytool(f"{name}.p12", "-importkeystore", *source)

    def truststore(self) -> Path:
        return self._keytool("ca.p12", "-importcert", "-file", "ca.crt", "-alias", "ca")

    def _request(self, name: str, subject: str, key: tuple[str, ...], *words: str) -> None:
        files = ["-keyout", f"{name}.key", "-out", f"{name}.crt"]
        self._run("openssl", "req", "-x509", "-noenc", "-newkey", *key, "-subj", subject, *files, *words)

    def _keytool(self, store: str, *words: str) -> Path:
        target = ["-keystore", store, "-storetype", "PKCS12", "-storepass", STORE_PASSWORD]
        self._run("keytool", "-J-XX:TieredStopAtLevel=1", *words, *target, "-noprompt")
        (self.folder / store).chmod(0o600)
        return self.folder / store

    def _run(self, *command: str) -> None:
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, f"{command[:2]}: {done.stdout}{done.stderr}"
