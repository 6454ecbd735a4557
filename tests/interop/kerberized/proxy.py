"""Stands between clients and one listener, to record their log-ins and to choose their handshake version."""

import contextlib
import socket
import struct
import threading
from dataclasses import dataclass, field

from kerberized.wire import API_VERSIONS, SASL_AUTHENTICATE, SASL_HANDSHAKE, read_frame, sized

RECORDED_FRAMES = 3
GSS_TOKEN_TAG = b"\x60"


@dataclass
class Recording:
    """The first frames in each direction after a SaslHandshake."""

    version: int
    sent: list[bytes] = field(default_factory=list)
    received: list[bytes] = field(default_factory=list)

    def has_bare_token(self) -> bool:
        return self.sent[0].startswith(GSS_TOKEN_TAG)


def without_sasl_authenticate(response: bytes, version: int) -> bytes:
    """An ApiVersions response as before KIP-152: SaslHandshake has only version 0."""
    if response[4:6] != b"\0\0":
        return response
    # A compact array of under 127 entries, each with an empty list of tags, or a plain one.
    start, size, count = (7, 7, response[6] - 1) if version >= 3 else (10, 6, int.from_bytes(response[6:10]))
    entries = {}
    for at in range(start, start + count * size, size):
        entries[int.from_bytes(response[at : at + 2])] = response[at : at + size]
    del entries[SASL_AUTHENTICATE]
    entries[SASL_HANDSHAKE] = SASL_HANDSHAKE.to_bytes(2).ljust(size, b"\0")
    length = bytes([len(entries) + 1]) if version >= 3 else len(entries).to_bytes(4)
    return response[:6] + length + b"".join(entries.values()) + response[start + count * size :]


class Proxy:
    def __init__(self, broker: tuple[str, int]):
        self.broker, self.listener = broker, socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"localhost:{self.listener.getsockname()[1]}"
        self.handshake_version_max = 1
        self.recordings: list[Recording] = []
        self.clients: list[socket.socket] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                self.clients.append(self.listener.accept()[0])
                threading.Thread(target=self._serve, args=(self.clients[-1],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(self.broker) as broker:
            recording = self._handshake(client, broker)
            responses = threading.Thread(
                target=forward, args=(broker, client, recording.received), daemon=True
            )
            responses.start()
            forward(client, broker, recording.sent)
            responses.join()

    def _handshake(self, client: socket.socket, broker: socket.socket) -> Recording:
        while True:
            request = read_frame(client)
            key, version = struct.unpack_from(">hh", request)
            broker.sendall(sized(request))
            response = read_frame(broker)
            if key == API_VERSIONS and self.handshake_version_max == 0:
                response = without_sasl_authenticate(response, version)
            client.sendall(sized(response))
            if key == SASL_HANDSHAKE:
                self.recordings.append(recording := Recording(version))
                return recording

    def disconnect_all(self) -> None:
        while self.clients:
            shut_down(self.clients.pop())

    def close(self) -> None:
        shut_down(self.listener)
        self.listener.close()
        self.disconnect_all()


def forward(source: socket.socket, sink: socket.socket, frames: list[bytes]) -> None:
    with contextlib.suppress(OSError):
        while True:
            frame = read_frame(source)
            if len(frames) < RECORDED_FRAMES:
                frames.append(frame)
            sink.sendall(sized(frame))
    shut_down(sink)


def shut_down(stream: socket.socket) -> None:
    with contextlib.suppress(OSError):
        stream.shutdown(socket.SHUT_RDWR)
