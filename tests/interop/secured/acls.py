"""kafka-acls, and what clients may do before and after."""

from secured.programs import ADMIN, JavaSession, Login, unique

TOPIC, GROUP, TRANSACTION = (f"{it}AuthorizationException" for it in ("Topic", "Group", "TransactionalId"))


def grant(java: JavaSession) -> None:
    """Denied, then allowed. The other checks work under these ACLs."""
    topic = "app-acls"
    requests = [
        (TOPIC, "produce", {"topic": topic, "count": 1, "bytes": 1}),
        # The group or the topic, whichever response comes first.
        ("AuthorizationException", "consume", {"topic": topic, "count": 1, "group": "app-acls"}),
        (TRANSACTION, "transact", {"topic": topic, "id": "app-acls"}),
    ]
    for error, do, request in requests:
        answer = java.attempt(do, Login(), **request)
        assert error in answer.get("error", ""), f"{do} without ACLs: {answer}"
    users = "--allow-principal User:app --allow-principal User:slow"
    resources = "--resource-pattern-type prefixed --topic app- --group app- --transactional-id app-"
    java.tool("kafka-acls", f"--add {users} --producer --consumer {resources}")
    for _, do, request in requests:
        java.wait_outcome(None, do, Login(), **request)


def one_by_one(java: JavaSession) -> None:
    """Each ACL opens only what it names, a denial overrides it, and removing it closes that again."""
    topic, login, user = "private", Login(user="newcomer"), "--allow-principal User:newcomer"
    java.ask("create", ADMIN, topics=[topic], nodes=len(java.servers.ids))

    def expect(produce: str | None, consume: str | None, transact: str | None) -> None:
        java.wait_outcome(produce, "produce", login, topic=topic, count=1, bytes=1)
        java.wait_outcome(consume, "consume", login, topic=topic, count=1, group=unique("private"))
        java.wait_outcome(transact, "transact", login, topic=topic, id="private")

    write = f"{user} --operation Write --topic {topic}"
    group = f"{user} --operation Read --group private --resource-pattern-type prefixed"
    transaction = f"{user} --operation Write --transactional-id *"
    denial = f"--deny-principal User:* --operation Write --topic {topic}"
    java.tool("kafka-acls", f"--add {write} --operation Read")
    expect(None, GROUP, TRANSACTION)
    java.tool("kafka-acls", f"--add {group}")
    expect(None, None, TRANSACTION)
    java.tool("kafka-acls", f"--add {transaction}")
    expect(None, None, None)
    listed = (
        "resourceType=TOPIC, name=private, patternType=LITERAL",
        "resourceType=GROUP, name=private, patternType=PREFIXED",
        "resourceType=TRANSACTIONAL_ID, name=*, patternType=LITERAL",
        "principal=User:newcomer, host=*, operation=WRITE, permissionType=ALLOW",
    )
    java.wait_tool("kafka-acls", "--list --principal User:newcomer", listed, ("User:app",))
    java.tool("kafka-acls", f"--add {denial}")
    expect(TOPIC, None, TOPIC)
    for acl in (denial, group, transaction):
        java.tool("kafka-acls", f"--remove --force {acl}")
    expect(None, GROUP, TRANSACTION)
    java.tool("kafka-acls", f"--remove --force --topic {topic}")
    java.wait_outcome(TOPIC, "produce", login, topic=topic, count=1, bytes=1)
    java.wait_tool("kafka-acls", "--list", ("User:app",), ("User:newcomer",))
