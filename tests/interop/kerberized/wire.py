"""The framing of Kafka's protocol."""

import socket

SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36


def sized(data: bytes) -> bytes:
    return len(data).to_bytes(4) + data


def read_frame(stream: socket.socket) -> bytes:
    return read_exactly(stream, int.from_bytes(read_exactly(stream, 4)))


def read_exactly(stream: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (part := stream.recv(size - len(data))):
            raise ConnectionError("the connection was closed")
        data += part
    return data
