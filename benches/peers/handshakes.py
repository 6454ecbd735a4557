"""Makes full TLS handshakes, 64 at a time, until stdin ends.

usage: handshakes.py HOST:PORT

Prints a line when the first has finished, and at the end how many there were a second.
"""

import selectors
import socket
import ssl
import struct
import sys
import time

AT_ONCE = 64
RESET_ON_CLOSE = struct.pack("ii", 1, 0)


def main() -> None:
    host, port = sys.argv[1].split(":")
    # Checking the certificate would only make this side the slower one.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    selector = selectors.DefaultSelector()
    selector.register(sys.stdin, selectors.EVENT_READ)

    def begin() -> None:
        plain = socket.create_connection((host, int(port)))
        # Connections in TIME_WAIT would use up the ports.
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        plain.setblocking(False)
        stream = context.wrap_socket(plain, do_handshake_on_connect=False)
        selector.register(stream, selectors.EVENT_WRITE, stream)

    started, finished = time.monotonic(), 0
    for _ in range(AT_ONCE):
        begin()
    while True:
        for key, _ in selector.select():
            stream = key.data
            if stream is None:
                print(finished / (time.monotonic() - started))
                return
            try:
                stream.do_handshake()
            except ssl.SSLWantReadError:
                selector.modify(stream, selectors.EVENT_READ, stream)
                continue
            selector.unregister(stream)
            stream.close()
            finished += 1
            if finished == 1:
                print("started", flush=True)
            begin()


if __name__ == "__main__":
    main()
