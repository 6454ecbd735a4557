"""kafka-delegation-tokens, and a Java client that logs in with the token."""

import re
from dataclasses import replace

from secured.logins import REFUSED
from secured.programs import ADMIN, JavaSession, Login
from secured.servers import SCRAM

TOOL = "kafka-delegation-tokens"
# Without an owner, the tool asks for the tokens of nobody.
DESCRIBE = "--describe --owner-principal User:app"
# The id, the HMAC and the owner in the tool's table.
ROW = re.compile(r"^([\w-]{22}) +(\S{88}) +(User:\S+)", re.MULTILINE)


def life_cycle(java: JavaSession) -> None:
    """`admin` requests a token for `app`, whose ACLs then apply."""
    principals = "--owner-principal User:app --renewer-principal User:admin"
    output = java.tool(TOOL, f"--create --max-life-time-period -1 {principals}")
    [(token_id, hmac, owner)] = ROW.findall(output)
    assert owner == "User:app", output
    java.servers.token_hmacs.append(hmac)
    java.wait_tool(TOOL, DESCRIBE, (token_id, hmac))

    logins = [Login(mechanism=it, user=token_id, password=hmac, is_token=True) for it in SCRAM]
    for login in logins:
        java.wait_outcome(None, "log_in", login)
        java.exchange(login)
    java.exchange(replace(logins[0], listener="SASL_PLAINTEXT"))
    answer = java.attempt("create", logins[0], topics=["of-admin"], nodes=1)
    assert "TopicAuthorizationException" in answer.get("error", ""), f"the requester's rights: {answer}"

    for login, is_visible in ((Login(), True), (Login(user="newcomer"), False)):
        assert (token_id in java.tool(TOOL, DESCRIBE, login)) == is_visible, login
    answer = java.try_tool(TOOL, "--create --max-life-time-period -1", logins[0])
    assert answer["code"] != 0 and not ROW.search(answer["output"]), f"a token's token: {answer}"

    assert "New expiry date" in java.tool(TOOL, f"--renew --renew-time-period 3600000 --hmac {hmac}", ADMIN)
    java.tool(TOOL, f"--expire --expiry-time-period -1 --hmac {hmac}", Login())
    java.wait_outcome(REFUSED["java"], "log_in", logins[0])
    java.wait_tool(TOOL, DESCRIBE, absent=(token_id,))
