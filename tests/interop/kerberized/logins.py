"""Log-ins at one node. `app` may use only what its ACLs name, so its principal counts."""

from kerberized.kdc import PARTNER, qualified
from kerberized.programs import FranzGo, Java, Kcat, KerberosLogin, probe
from kerberized.servers import PROXIED, PROXIED_PORT, PROXIED_SERVICE, Kerberized
from secured.programs import ADMIN, Answer
from waiting import wait_for

Client = Java | FranzGo | Kcat
# Each user may describe only the topic `of-PRINCIPAL`.
PRINCIPALS = {"Alice/Ops": "alice-ops", f"Bob@{PARTNER}": "partner-Bob", "Carol/host": "Carol"}
UNMAPPED = f"app@{PARTNER}"
REFUSAL = "Authentication failed during authentication due to invalid credentials with SASL mechanism GSSAPI"
SASL_AUTHENTICATION_FAILED = 58
MUTUAL_OPTIONS, NO_OPTIONS = "a20703050020000000", "a20703050000000000"  # of an AP-REQ (RFC 4120)


def add_users(servers: Kerberized) -> None:
    for user in ("app", "admin", UNMAPPED, *PRINCIPALS):
        servers.kdc.add(user)
    servers.kdc.add(f"other/{servers.hosts[0]}", servers.keytab())


def grant(java: Java) -> None:
    topics = [f"app-{name}" for name in ("java", "franz-go", "kcat", "commands")]
    java.ask("create", ADMIN, topics=topics + [f"of-{it}" for it in PRINCIPALS.values()], nodes=1)
    for name in PRINCIPALS.values():
        java.tool("kafka-acls", f"--add --allow-principal User:{name} --operation Describe --topic of-{name}")
    resources = "--resource-pattern-type prefixed --topic app- --group app-"
    java.tool("kafka-acls", f"--add --allow-principal User:app --producer --consumer {resources}")
    java.wait_outcome(None, "produce", KerberosLogin(), topic="app-java", count=1, bytes=1)


def accepted(client: Client) -> None:
    for listener in ("SASL_PLAINTEXT", "SASL_SSL"):
        client.exchange(KerberosLogin(listener))


def from_ticket_cache(client: Java | Kcat) -> None:
    client.exchange(KerberosLogin(cache=client.servers.kdc.kinit("app")))


def with_handshake_version(client: Client, version: int) -> None:
    proxy = client.servers.proxy
    proxy.handshake_version_max = version
    proxy.recordings.clear()
    try:
        client.exchange(KerberosLogin(PROXIED))
    finally:
        proxy.handshake_version_max = 1
    seen = {(it.version, it.has_bare_token()) for it in proxy.recordings if it.sent}
    assert seen == {(version, version == 0)}, f"handshake versions, and whether tokens were bare: {seen}"


def token_sequence(servers: Kerberized) -> None:
    """Mutual authentication adds a round, in which the client's token is empty."""
    cache = servers.kdc.kinit("app")
    for version in (0, 1):
        for is_mutual in (False, True):
            answer = probe(servers, cache, version=version, is_mutual=is_mutual)
            assert answer["outcome"] == "served", answer
            assert [step[0] > 0 for step in answer["steps"]] == [True, *[False] * is_mutual, True], answer
            assert answer["offer"].startswith("01"), f"offers a security layer: {answer}"
            assert answer.get("lifetime_ms", 0) == 0, answer


def authorization_id(servers: Kerberized) -> None:
    answer = probe(servers, servers.kdc.kinit("app"), authorization_id=qualified("admin"))
    assert answer["outcome"] == "served", answer
    assert "app-java" in answer["metadata"], answer
    assert "of-Carol" not in answer["metadata"], f"the authorization id gave admin's rights: {answer}"


def mapped_principals(kcat: Kcat) -> None:
    for user, principal in PRINCIPALS.items():
        topics = list(kcat.topics(KerberosLogin(user=user)))
        assert topics == [f"of-{principal}"], f"{user} may describe {topics}"
    done = kcat.attempt(KerberosLogin(user="Carol/host"), "-P", "-t", "of-Carol", stdin="denied\n")
    assert done.returncode and "Topic authorization failed" in done.stderr, done


def unmapped_names(kcat: Kcat) -> None:
    """DEFAULT does not map a name of another realm, and the proxied listener has its own rules."""
    servers = kcat.servers
    proxied = {"port": PROXIED_PORT, "service": qualified(PROXIED_SERVICE)}
    for user, fields in ((UNMAPPED, {}), ("Carol/host", proxied)):
        answer = probe(servers, servers.kdc.kinit(user), **fields)
        if servers.is_kafka:  # maps the name at the first request
            assert answer["outcome"] == "closed", answer
        else:
            assert answer.get("code") == SASL_AUTHENTICATION_FAILED, answer
        wait_for(lambda name=user: qualified(name) in servers.log(1), f"{user} in the log", 10)
    assert_kcat_refused(
        kcat, KerberosLogin(user=UNMAPPED), "" if servers.is_kafka else "SASL authentication error"
    )


def other_services(kcat: Kcat) -> None:
    """The keytab has the keys of both."""
    servers = kcat.servers
    assert_kcat_refused(kcat, KerberosLogin(service="other"))
    for service in (f"other/{servers.hosts[0]}", PROXIED_SERVICE):
        assert_refused(probe(servers, servers.kdc.kinit("app"), service=qualified(service)))


def replay(kcat: Kcat, restarts: bool = False) -> None:
    """Several times, since connections land on different cores."""
    servers, login = kcat.servers, KerberosLogin(PROXIED, cache=kcat.servers.kdc.kinit("app"))
    servers.proxy.handshake_version_max = 0
    servers.proxy.recordings.clear()
    try:
        kcat.topics(login)
    finally:
        servers.proxy.handshake_version_max = 1
    token = servers.proxy.recordings[0].sent[0].hex()
    # No key protects the options, so a cache of whole tokens would miss this one.
    changed = token.replace(MUTUAL_OPTIONS, NO_OPTIONS, 1)
    assert changed != token
    if restarts:
        servers.restart(1)
    for it in (token, changed) * 3:
        assert_refused(probe(servers, servers.kdc.new_cache(), port=PROXIED_PORT, first_token=it))
    kcat.topics(login)


def malformed_tokens(servers: Kerberized) -> None:
    cache = servers.kdc.new_cache()
    for token in (b"", b"garbage", b"\x60\x84\xff\xff\xff\xff"):
        assert_refused(probe(servers, cache, first_token=token.hex()))
        answer = probe(servers, cache, version=0, first_token=token.hex())
        assert answer["outcome"] == "closed", f"{token!r} without SaslAuthenticate: {answer}"


def wrong_clock(kcat: Kcat) -> None:
    """The tickets were fetched with the right time, or the KDC would be the one to refuse."""
    servers = kcat.servers
    login = KerberosLogin(cache=servers.kdc.kinit("app", servers.service()))
    start = len(servers.log(1))
    assert_kcat_refused(kcat, login, prefix=("faketime", "--exclude-monotonic", "-m", "-f", "+20m"))
    wait_for_reason(servers, start, "clock skew")
    kcat.topics(login)


def key_versions(kcat: Kcat) -> None:
    """The KDC gets a key that the broker lacks, and then one that is appended to the broker's keytab."""
    servers, kdc, service = kcat.servers, kcat.servers.kdc, kcat.servers.service()
    old = kdc.kinit("app", service)
    start = len(servers.log(1))
    kdc.new_key(service, kdc.folder / "elsewhere.keytab")
    try:
        assert_kcat_refused(kcat, KerberosLogin())
        wait_for_reason(servers, start, "key version")
    finally:
        kdc.new_key(service, servers.keytab())
    new = kdc.kinit("app", service)
    for cache in (new, old):
        kcat.exchange(KerberosLogin(cache=cache))
    assert kdc.key_version(new, service) == kdc.key_version(old, service) + 2


def without_kdc(kcat: Kcat, restarts: bool) -> None:
    servers = kcat.servers
    login = KerberosLogin(cache=servers.kdc.kinit("app", servers.service()))
    servers.kdc.stop()
    try:
        if restarts:
            servers.restart(1)
        kcat.exchange(login)
    finally:
        servers.kdc.start()


def assert_refused(answer: Answer) -> None:
    """Ringmain may add the cause to Kafka's message."""
    assert answer.get("code") == SASL_AUTHENTICATION_FAILED, answer
    assert answer["message"].startswith(REFUSAL), answer


def assert_kcat_refused(
    kcat: Kcat, login: KerberosLogin, error: str = REFUSAL, prefix: tuple[str, ...] = ()
) -> None:
    done = kcat.attempt(login, "-P", "-t", "app-kcat", stdin="refused\n", prefix=prefix)
    assert done.returncode and error in done.stderr, done


def wait_for_reason(servers: Kerberized, start: int, reason: str) -> None:
    """Apache Kafka logs no reason."""
    if not servers.is_kafka:
        wait_for(
            lambda: reason in servers.log(1)[start:],
            lambda: f"`{reason}` in the log:\n{servers.log(1)[start:]}",
            patience_s=10,
        )
