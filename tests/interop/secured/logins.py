"""SASL and mutual TLS with real clients. `app` may use only what its ACLs name, so its principal counts."""

import re

from secured.issuer import BAD_TOKENS, Key
from secured.programs import JavaSession, Login, Session
from secured.servers import MECHANISMS, REAUTH_MS, SCRAM
from secured.stores import SECRET, password

REFUSED = {
    "java": "SaslAuthenticationException",
    "librdkafka": "_AUTHENTICATION",
    "franz-go": "SASL_AUTHENTICATION_FAILED",
    "kafkajs": "KafkaJSSASLAuthenticationError",
}
# These do not finish the exchange in which a broker refuses a token, with Apache Kafka either.
TOKEN_REFUSED = REFUSED | {
    "franz-go": "SASL_AUTHENTICATION_FAILED|unexpected data in oauth response",
    "kafkajs": "ILLEGAL_SASL_STATE|not valid given the current SASL state|Closed connection",
}


def listeners(everything: bool) -> list[str]:
    return ["SASL_SSL", "SASL_PLAINTEXT"] if everything else ["SASL_SSL"]


def accepted(session: Session, everything: bool) -> None:
    logins = [Login("SSL", ""), Login("TLS12", "", tls="TLSv1.2")]
    logins += [Login(listener, mechanism) for listener in listeners(everything) for mechanism in MECHANISMS]
    for login in logins:
        session.exchange(login)


def refused(session: Session, everything: bool) -> None:
    wrong = f"wrong-{SECRET}"
    for listener in listeners(everything):
        logins = [Login(listener, mechanism, password=wrong) for mechanism in ("PLAIN", *SCRAM)]
        logins += [Login(listener, "OAUTHBEARER", token) for token in BAD_TOKENS[: None if everything else 1]]
        if everything:
            logins += [Login(listener, mechanism, "nobody") for mechanism in ("PLAIN", *SCRAM)]
        for login in logins:
            expected = (TOKEN_REFUSED if login.mechanism == "OAUTHBEARER" else REFUSED)[session.name]
            answer = session.attempt("exchange", login, **session.exchange_request())
            assert re.search(expected, answer.get("error", "")), f"{session.name} as {login}: {answer}"


def reauthentication(session: Session, login: Login) -> None:
    """A producer works for more than two session lifetimes. Only Java reports its re-authentications."""
    pause_ms = 20 if session.name == "java" else 100
    earlier = java_timeouts(session) if session.name == "java" else 0
    answer = session.exchange(login, REAUTH_MS * 5 // 2 // pause_ms, pause_ms)
    if session.name == "java":
        del answer["values"]
        assert answer["successful-reauthentication-total"] >= 1, answer
        assert answer["failed-reauthentication-total"] == 0, answer
        # A lost response shows as a request timeout. With Apache Kafka that happens now and then.
        timeouts = java_timeouts(session) - earlier
        assert session.servers.is_kafka or not timeouts, "a request timed out; see java.log"


def java_timeouts(session: Session) -> int:
    return (session.servers.home / "java.log").read_text().count("REQUEST_TIMED_OUT")


def scram_users(java: JavaSession) -> None:
    """kafka-configs adds a user, changes its password and deletes it."""
    entity = "--entity-type users --entity-name carol"
    for mechanism in SCRAM:
        first = Login(mechanism=mechanism, user="carol")
        second = Login(mechanism=mechanism, user="carol", password=password("changed"))
        add = f"--alter {entity} --add-config {mechanism}"
        java.tool("kafka-configs", f"{add}=[iterations=8192,password={password('carol')}]")
        java.wait_outcome(None, "log_in", first)
        java.wait_tool("kafka-configs", f"--describe {entity}", (f"{mechanism}=iterations=8192",), (SECRET,))
        java.tool("kafka-configs", f"{add}=[password={second.password}]")
        java.wait_outcome(None, "log_in", second)
        java.wait_outcome(REFUSED["java"], "log_in", first)
        java.tool("kafka-configs", f"--alter {entity} --delete-config {mechanism}")
        java.wait_outcome(REFUSED["java"], "log_in", second)


def key_rotation(java: JavaSession) -> None:
    """The issuer publishes a second key, then withdraws the first."""
    issuer = java.servers.issuer
    key = Key(java.servers.home, "second")
    issuer.tokens["rotated"] = key.sign()
    old, new = (Login(mechanism="OAUTHBEARER", user=token) for token in ("app", "rotated"))
    answer = java.attempt("log_in", new)
    assert REFUSED["java"] in answer.get("error", ""), f"a token of an unpublished key: {answer}"
    issuer.keys.append(key)
    java.wait_outcome(None, "log_in", new)
    java.ask("log_in", old)
    del issuer.keys[0]
    java.wait_outcome(REFUSED["java"], "log_in", old)
    java.wait_outcome(None, "log_in", new)
