"""Required client certificates, and new server certificates without a restart."""

import shutil
import socket
import ssl
from pathlib import Path

from secured.probes import answers_request
from secured.programs import JavaSession, Login
from secured.servers import NODE_SUBJECT, Servers
from secured.stores import EC, Authority
from waiting import wait_for

RELOAD_SECONDS = 5


def connect(servers: Servers, listener: str, keystore: Path | None, node: int = 1) -> ssl.SSLSocket:
    context = ssl.create_default_context(cafile=servers.authority.certificate)
    if keystore:
        context.load_cert_chain(keystore)
    address = servers.address(listener, node)
    return context.wrap_socket(socket.create_connection(address, 30), server_hostname=address[0])


def required(java: JavaSession) -> None:
    servers = java.servers
    foreign = Authority(servers.home / "foreign").issue("app", "/O=Test/OU=Clients/CN=App", [], EC)
    for keystore in (servers.client_pem, None, foreign):
        try:
            with connect(servers, "SSL", keystore) as stream:
                is_served = answers_request(stream)
        except (ssl.SSLError, ConnectionError):
            is_served = False
        assert is_served == (keystore == servers.client_pem), f"with the certificate {keystore}: {is_served}"


def wait_presented(servers: Servers, listener: str, pem: Path, node: int) -> None:
    expected = ssl.PEM_cert_to_DER_cert(pem.with_suffix(".crt").read_text())

    def is_presented() -> bool:
        with connect(servers, listener, servers.client_pem, node) as stream:
            return stream.getpeercert(binary_form=True) == expected

    wait_for(is_presented, f"{pem.name} on {listener} of node {node}", RELOAD_SECONDS)


def replace(source: Path, target: Path) -> None:
    Path(shutil.copy(source, target.with_suffix(".new"))).replace(target)


def reload_files(java: JavaSession, everything: bool) -> None:
    """Only Ringmain watches the files."""
    servers = java.servers
    pem = servers.authority.issue("replaced", NODE_SUBJECT, servers.hosts, EC)
    stores = {"SASL_SSL": (pem, servers.pem)}
    if everything:
        stores["SSL"] = (servers.authority.keystore("replaced"), servers.keystore)
    for listener, (source, target) in stores.items():
        with connect(servers, listener, servers.client_pem) as earlier:
            replace(source, target)
            for node in servers.ids:
                wait_presented(servers, listener, pem, node)
            assert answers_request(earlier), f"the reload closed a connection to {listener}"
    java.exchange(Login())


def reload_by_config(java: JavaSession) -> None:
    servers = java.servers
    pem = servers.authority.issue("configured", NODE_SUBJECT, servers.hosts)
    setting = f"listener.name.ssl.ssl.keystore.location={servers.authority.keystore('configured')}"
    with connect(servers, "SSL", servers.client_pem) as earlier:
        for node in servers.ids:
            java.tool("kafka-configs", f"--alter --broker {node} --add-config {setting}")
            wait_presented(servers, "SSL", pem, node)
        assert answers_request(earlier), "the reload closed a connection"
    java.exchange(Login("SSL", ""))
