"""Share consumers drain a topic while nodes are killed, and partitions change their nodes and cores.

The clients fetch ahead, so a poll may return a record that was delivered long before. A delivery after a
confirmed accept therefore shows as a second confirmed accept, or as a later poll with a higher count.

Locks are the leader's, and may end with its epoch. A member learns that only from its next acknowledgement.
During each fault, one more member holds records and never acknowledges them, so that the fault meets locks.
"""

import contextlib
import json
import time
from collections import defaultdict, namedtuple
from functools import partial
from itertools import combinations
from pathlib import Path

from operations import Client, leader_and_replicas, ringmain, tool, verifiable_producer
from queues import Queues
from waiting import wait_for

TOPIC, GROUP = "jobs", "workers"
ASSIGNMENT = ["1:2:3", "2:3:4", "3:4:1"]
PARTITIONS = range(len(ASSIGNMENT))
MEMBERS = [
    ("java", "drain"),
    ("java", "renew"),
    ("franz-go", "drain"),
    ("franz-go", "renew"),
    ("librdkafka", "drain"),
]
# Only the test moves leaders and partitions, and the group's partition is known.
CONFIG = """
auto.leader.rebalance.enable = false
ringmain.placement.interval.ms = 0
offsets.topic.num.partitions = 1
"""

# Longer than most faults take. A lock may be older than the poll that returns its record, by a fetch ahead.
LOCK_MS, FETCH_AHEAD_MS = 30_000, 5_000
CONFIRMED = {"ACCEPT", "RENEW"}

Acknowledgement = namedtuple(
    "Acknowledgement", "member partition offset count value result polled received sent answered"
)


class Member(Client):
    def __init__(self, stack, cluster, queues, client, mode):
        worker = queues.worker(client, TOPIC, GROUP, mode)
        self.name, self.history = f"{client}-{mode}", []
        self.results = {"ACCEPT", "RENEW"} if mode == "renew" else {"ACCEPT"}
        super().__init__(stack, Path(cluster.home, self.name), worker["args"], worker["env"])

    def acknowledgements(self):
        assert self.process.poll() is None, f"{self.name} has ended: {self.path}.log"
        for it in map(str.split, self.lines()[len(self.history) :]):
            self.history.append(Acknowledgement(self.name, *map(int, it[:3]), *it[3:5], *map(int, it[5:])))
        return self.history


class Run:
    def __init__(self, cluster, kafka, members):
        self.cluster, self.kafka, self.members = cluster, kafka, members
        self.held = []
        # Between the faults: the time, and each partition's leader and replicas.
        self.placements = []
        self.note_placements()

    def note_placements(self):
        self.placements.append((time.monotonic_ns(), [self.placement(it) for it in PARTITIONS]))

    def history(self):
        return self.held + [it for member in self.members for it in member.acknowledgements()]

    @contextlib.contextmanager
    def idle_member(self):
        """franz-go takes a record or two, and has them until it is killed."""
        worker = Queues(self.cluster, self.kafka).worker("franz-go", TOPIC, GROUP, "hold", 1)
        name, polled = f"idle-{len(self.held)}", time.monotonic_ns()
        with contextlib.ExitStack() as stack:
            member = Client(stack, Path(self.cluster.home, name), worker["args"], worker["env"])
            wait_for(member.lines, f"{name} to get a record")
            received = time.monotonic_ns()
            yield
            assert member.process.poll() is None, f"{name} has ended: {member.path}.log"
            times = polled, received, *[time.monotonic_ns()] * 2
        for it in map(str.split, member.lines()):
            self.held.append(Acknowledgement(name, *map(int, it[:3]), it[3], "HELD", *times))

    def wait_for_flow(self, when):
        """Each member and each partition has confirmations from polls that begin after this call."""
        since = time.monotonic_ns()
        wanted = {(it.name, result) for it in self.members for result in it.results}
        wanted |= {(partition, "ACCEPT") for partition in PARTITIONS}

        def missing():
            recent = [it for it in self.history() if it.polled > since]
            return wanted - {(source, it.result) for it in recent for source in (it.member, it.partition)}

        wait_for(lambda: not missing(), lambda: f"records to flow {when}: {missing()}")
        self.note_placements()

    def placement(self, partition):
        return leader_and_replicas(self.cluster, TOPIC, partition)

    def kill_leader(self, topic, partition):
        def leader():
            return leader_and_replicas(self.cluster, topic, partition)[0]

        node = leader()
        self.cluster.kill(node)
        wait_for(lambda: leader() in self.cluster.processes, f"another leader of {topic}-{partition}")
        self.wait_for_flow(f"without node {node}, which led {topic}-{partition}")
        self.cluster.start()
        self.wait_for_flow(f"after node {node} has returned")

    def reassign(self):
        """Each partition loses its leader's replica, and gets one on the node that had none."""
        targets = {}
        for partition in PARTITIONS:
            leader, replicas = self.placement(partition)
            [spare] = set(self.cluster.ids) - set(replicas)
            targets[partition] = [spare, *(it for it in replicas if it != leader)]
        plan = Path(self.cluster.home, "plan.json")
        moves = [{"topic": TOPIC, "partition": index, "replicas": it} for index, it in targets.items()]
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        words = ["--reassignment-json-file", plan, "--execute"]
        tool(self.cluster, self.kafka, "reassign.ReassignPartitionsCommand", *words)
        wait_for(lambda: all(self.placement(it)[1] == targets[it] for it in PARTITIONS), "the new replicas")
        self.wait_for_flow("after the reassignment")

    def move_between_cores(self):
        """Pins each leader and the coordinator to one core, the other, and the first: two moves or three."""
        led = defaultdict(set)
        for topic, partition in [("__consumer_offsets", 0), *((TOPIC, it) for it in PARTITIONS)]:
            led[leader_and_replicas(self.cluster, topic, partition)[0]].add(f"{topic}-{partition}")

        def moved(node, core, since_ms):
            moves = json.loads(self.cluster.get(node, "/v1/status"))["moves"]
            return {it["partition"] for it in moves if it["to_core"] == core and it["at_ms"] >= since_ms}

        for step, place in enumerate([0, 1, 0]):
            for node, names in led.items():
                core, since_ms = self.cluster.cores_of(node)[place], time.time_ns() // 1_000_000
                pins = "ringmain.placement.pinned=" + ",".join(f"{it}:{core}" for it in names)
                done = ringmain(self.cluster, "config", "set", pins, "--broker", str(node))
                assert done.returncode == 0, done
                if step > 0:
                    wait_for(
                        lambda names=names, move=(node, core, since_ms): names <= moved(*move),
                        f"{names} to move to core {core} of node {node}",
                    )
            self.wait_for_flow("after the moves between cores")

    def is_drained(self):
        done = ringmain(self.cluster, "group", "describe", GROUP, "--json")
        assert done.returncode == 0, done
        return [it["lag"] for it in json.loads(done.stdout)["partitions"]] == [0] * len(PARTITIONS)


def has_moved(placements, partition, start, end):
    """Whether the partition's leader or replicas may have changed between these times."""
    first = max(at for at, _ in placements if at <= start or at == placements[0][0])
    last = min(at for at, _ in placements if at >= end)
    seen = [it[partition] for at, it in placements if first <= at <= last]
    return any(it != seen[0] for it in seen)


def violation(first, second, placements):
    """Of two deliveries of one record, in the order in which polls returned them."""
    if first.result == second.result == "ACCEPT":
        return "accepted twice"
    if first.result == "ACCEPT" and second.polled > first.answered and second.count > first.count:
        return "delivered after a confirmed accept"
    if first.member == second.member:
        return None
    overlaps = second.received < first.sent
    if overlaps and {first.result, second.result} <= CONFIRMED:
        return "confirmed to two holders"
    # No member releases a record, and only the idle ones close a connection to a leader that stays.
    has_left = first.result == "HELD" and not overlaps
    start = min(first.polled, second.polled)
    may_have_expired = second.received - start >= (LOCK_MS - FETCH_AHEAD_MS) * 1_000_000
    if has_left or may_have_expired or has_moved(placements, first.partition, start, second.answered):
        return None
    return "held by two members at once"


def check_deliveries(history, placements):
    """Returns how many records changed hands."""
    records = defaultdict(list)
    for it in sorted(history, key=lambda it: it.received):
        records[it.partition, it.offset].append(it)
    for record in records.values():
        for first, second in combinations(record, 2):
            found = violation(first, second, placements)
            assert found is None, f"{found}: {record}\nplacements: {placements}"
    return sum(len({it.member for it in record}) > 1 for record in records.values())


def check_the_checker():
    def got(member, count, result, ms):
        times = ((ms + it) * 1_000_000 for it in (0, 1, 21, 22))
        return Acknowledgement(member, 0, 0, count, "", result, *times)

    stays, moves = ([(0, [(1, [1, 2])]), (10**11, [(leader, [1, 2])])] for leader in (1, 2))
    for first, second, later_ms, placements, expected in [
        ("FAILED-ACCEPT", "ACCEPT", 500, stays, "held by two members at once"),
        ("FAILED-ACCEPT", "ACCEPT", LOCK_MS, stays, None),
        ("FAILED-ACCEPT", "ACCEPT", 5, moves, None),
        ("HELD", "ACCEPT", 5, stays, "held by two members at once"),
        ("HELD", "ACCEPT", 500, stays, None),
        ("RENEW", "ACCEPT", 5, moves, "confirmed to two holders"),
        ("RENEW", "ACCEPT", 500, moves, None),
        ("ACCEPT", "ACCEPT", LOCK_MS, moves, "accepted twice"),
        ("ACCEPT", "FAILED-ACCEPT", LOCK_MS, moves, "delivered after a confirmed accept"),
    ]:
        found = violation(got("a", 1, first, 0), got("b", 2, second, later_ms), placements)
        assert found == expected, (first, second, later_ms, placements)


def drain_through_faults(cluster, kafka):
    check_the_checker()
    queues = Queues(cluster, kafka)
    words = ["--create", "--topic", TOPIC, "--replica-assignment", ",".join(ASSIGNMENT)]
    tool(cluster, kafka, "TopicCommand", *words)
    # A fetch that a client drops counts as a delivery, and its locks may have to expire.
    queues.configure(GROUP, "share.delivery.count.limit=10", f"share.record.lock.duration.ms={LOCK_MS}")
    with contextlib.ExitStack() as stack:
        run = Run(cluster, kafka, [Member(stack, cluster, queues, *it) for it in MEMBERS])
        producer = verifiable_producer(stack, cluster, kafka, TOPIC, 100)
        run.wait_for_flow("at first")
        # The leaders are still on three nodes, so at least two outlive their coordinator.
        faults = [partial(run.kill_leader, "__consumer_offsets", 0), run.move_between_cores, run.reassign]
        for fault in faults + [partial(run.kill_leader, TOPIC, it) for it in PARTITIONS]:
            with run.idle_member():
                fault()

        assert producer.process.poll() is None, "the producer has ended"
        producer.process.terminate()
        producer.process.wait(120)
        events = [it for it in map(json.loads, producer.lines()) if it["name"] == "producer_send_success"]
        produced = {(it["partition"], it["offset"], it["value"]) for it in events}
        assert {it[0] for it in produced} == set(PARTITIONS), f"{len(produced)} records were acknowledged"

        def missing():
            """An accept that failed may have taken effect. What was only held or renewed must come again."""
            finished = (it for it in run.history() if it.result.endswith("ACCEPT"))
            return produced - {(it.partition, it.offset, it.value) for it in finished}

        wait_for(lambda: not missing(), lambda: f"{len(missing())} records, from {sorted(missing())[:10]}")
        wait_for(run.is_drained, lambda: f"a lag of 0: {queues.offsets(GROUP)}")
        queues.wait_lag(0, GROUP)
        history = run.history()
        run.note_placements()

    changed_hands = check_deliveries(history, run.placements)
    assert changed_hands >= len(faults), f"only {changed_hands} records changed hands"
    failed = sum(it.result.startswith("FAILED") for it in history)
    print(
        f"  share consumers through faults: {len(produced)} records, {failed} failed acknowledgements,"
        f" {changed_hands} records changed hands"
    )
