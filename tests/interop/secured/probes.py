"""Requests without a client library."""

import socket
import struct

API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 1, -1)


def answers_request(stream: socket.socket) -> bool:
    stream.sendall(API_VERSIONS)
    with stream.makefile("rb") as reader:
        size = int.from_bytes(reader.read(4))
        return size > 0 and len(reader.read(size)) == size
