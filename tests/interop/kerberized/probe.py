"""One log-in (RFC 4752) with the system's GSSAPI library, for what client libraries do not send or report.

A program, because the library takes its files from the environment. The argument is a JSON object with the
fields of `Probe`. Prints `steps`, the sizes of each token and its reply, and `outcome`: `served` with the
`metadata` response that follows the log-in, `refused` with `code` and `message`, or `closed`.
"""

import ctypes
import json
import socket
import struct
import sys
import time
from dataclasses import dataclass, field
from typing import Any

from kerberized.wire import SASL_AUTHENTICATE, SASL_HANDSHAKE, read_frame, sized

GSS = ctypes.CDLL("libgssapi_krb5.so.2")
CONTINUE_NEEDED = 1
MUTUAL, SEQUENCE, INTEGRITY = 2, 8, 32
NO_SECURITY_LAYER = b"\x01\0\0\0"
METADATA, ALL_TOPICS = 3, b"\xff\xff\xff\xff\0"


class Buffer(ctypes.Structure):
    _fields_ = [("length", ctypes.c_size_t), ("value", ctypes.c_char_p)]

    def read(self) -> bytes:
        address = ctypes.c_void_p.from_buffer(self, Buffer.value.offset)
        return ctypes.string_at(address, self.length) if self.length else b""


def buffer(data: bytes) -> Any:
    return ctypes.byref(Buffer(len(data), data))


def call(function: str, *arguments: object) -> int:
    minor = ctypes.c_uint32()
    major = getattr(GSS, function)(ctypes.byref(minor), *arguments)
    assert major in (0, CONTINUE_NEEDED), f"{function}: status {major:#x}, {minor.value}"
    return int(major)


class Refused(Exception):
    pass


@dataclass
class Probe:
    host: str
    port: int
    service: str  # with its realm
    version: int = 1  # of SaslHandshake
    is_mutual: bool = True
    authorization_id: str = ""
    first_token: str | None = None  # in hex; nothing else is sent
    hold_s: float = 0  # between the log-in and the request
    answer: dict[str, Any] = field(default_factory=lambda: {"steps": []})

    def run(self) -> dict[str, Any]:
        with socket.create_connection((self.host, self.port), timeout=60) as self.stream:
            assert self.request(SASL_HANDSHAKE, self.version, b"\0\x06GSSAPI")[:2] == b"\0\0"
            try:
                if self.first_token is not None:
                    self.send(bytes.fromhex(self.first_token))
                    return self.answer | {"outcome": "continued"}
                self.log_in()
                time.sleep(self.hold_s)
                metadata = self.request(METADATA, 4, ALL_TOPICS).decode("latin-1")
                return self.answer | {"outcome": "served", "metadata": metadata}
            except Refused:
                return self.answer | {"outcome": "refused"}
            except ConnectionError:
                return self.answer | {"outcome": "closed"}

    def request(self, key: int, version: int, body: bytes) -> bytes:
        self.stream.sendall(sized(struct.pack(">hhih", key, version, 1, -1) + body))
        return read_frame(self.stream)[4:]

    def send(self, token: bytes, is_last: bool = False) -> bytes:
        self.answer["steps"].append(step := [len(token)])
        if self.version == 0:
            self.stream.sendall(sized(token))
            if is_last:
                return b""
            reply = read_frame(self.stream)
        else:
            response = self.request(SASL_AUTHENTICATE, 1, sized(token))
            code, length = struct.unpack_from(">hh", response)
            end = 4 + max(length, 0)
            self.answer |= {"code": code, "message": response[4:end].decode()}
            if code:
                raise Refused
            reply, self.answer["lifetime_ms"] = response[end + 4 : -8], int.from_bytes(response[-8:])
        step.append(len(reply))
        return reply

    def log_in(self) -> None:
        name, context, output, reply = ctypes.c_void_p(), ctypes.c_void_p(), Buffer(), b""
        call("gss_import_name", buffer(self.service.encode()), None, ctypes.byref(name))
        flags = SEQUENCE | INTEGRITY | (MUTUAL if self.is_mutual else 0)
        status = CONTINUE_NEEDED
        while status == CONTINUE_NEEDED:
            inputs = (None, ctypes.byref(context), name, None, flags, 0, None, buffer(reply))
            status = call("gss_init_sec_context", *inputs, None, ctypes.byref(output), None, None)
            reply = self.send(output.read())
        call("gss_unwrap", context, buffer(reply), ctypes.byref(output), None, None)
        self.answer["offer"] = output.read().hex()
        choice = buffer(NO_SECURITY_LAYER + self.authorization_id.encode())
        call("gss_wrap", context, 0, 0, choice, None, ctypes.byref(output))
        self.send(output.read(), is_last=True)


if __name__ == "__main__":
    print(json.dumps(Probe(**json.loads(sys.argv[1])).run()))
