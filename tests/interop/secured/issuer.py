"""A mock OAuth issuer on loopback: a JWKS, and a token endpoint that knows tokens by client id."""

import base64
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

AUDIENCE = "kafka"
NAME = "https://issuer.test"
BAD_TOKENS = ("expired", "wrong-audience", "wrong-issuer", "wrong-signature")


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Key:
    def __init__(self, folder: Path, name: str):
        self.name, self.path = name, folder / f"{name}.key"
        subprocess.run(["openssl", "genrsa", "-out", self.path, "2048"], check=True, capture_output=True)
        line = subprocess.check_output(["openssl", "rsa", "-in", self.path, "-noout", "-modulus"], text=True)
        modulus = encode(bytes.fromhex(line.strip().removeprefix("Modulus=")))
        self.jwk = {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": name, "n": modulus, "e": "AQAB"}

    def sign(self, **changes: object) -> str:
        """A token for the user `app`."""
        now = int(time.time())
        claims = {"sub": "app", "iss": NAME, "aud": AUDIENCE, "iat": now - 7200, "exp": now + 7200}
        parts = [{"alg": "RS256", "typ": "JWT", "kid": self.name}, claims | changes]
        text = ".".join(encode(json.dumps(part).encode()) for part in parts)
        command = ["openssl", "dgst", "-sha256", "-sign", str(self.path)]
        return f"{text}.{encode(subprocess.check_output(command, input=text.encode()))}"


class Issuer(ThreadingHTTPServer):
    def __init__(self, folder: Path):
        super().__init__(("127.0.0.1", 0), Endpoints)
        self.url = f"http://127.0.0.1:{self.server_port}"
        key = Key(folder, "first")
        self.keys = [key]
        self.tokens = {
            "app": key.sign(),
            "expired": key.sign(exp=int(time.time()) - 3600),
            "wrong-audience": key.sign(aud="other"),
            "wrong-issuer": key.sign(iss="https://other.test"),
        }
        signed, signature = self.tokens["app"].rsplit(".", 1)[0], self.tokens["expired"].rsplit(".", 1)[1]
        self.tokens["wrong-signature"] = f"{signed}.{signature}"
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Endpoints(BaseHTTPRequestHandler):
    server: Issuer

    def do_GET(self) -> None:
        self.respond({"keys": [key.jwk for key in self.server.keys]})

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        client = base64.b64decode(self.headers["Authorization"].split()[1]).decode().split(":")[0]
        self.respond({"access_token": self.server.tokens[client], "token_type": "Bearer"})

    def respond(self, value: object) -> None:
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass
