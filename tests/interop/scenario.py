"""What every client must be able to do, written once: each client's program only carries out requests.

A program is started in two ways, and speaks JSON lines:

PROGRAM BOOTSTRAP                          answers requests from stdin, one line each, until stdin ends
PROGRAM BOOTSTRAP TOPIC GROUP [ASSIGNOR]   is a member of the group: prints each record that it reads and
                                           commits it, and leaves the group when stdin ends; it reads
                                           only what is committed
PROGRAM BOOTSTRAP TOPIC                    reads without a group, for clients that know none

Requests, and the fields of their answers:

create    topic partitions config          {}
produce   topic records                    {}, once all are acknowledged; the header `codec` says how to
                                           compress a record
list                                       topics groups
describe  topic group timestamp            partitions config first last at state members committed; `at`: the
                                           offsets of that time
transact  id topic records group offsets commit
                                           {}, once the transaction has ended: the records, and that the
                                           group has read the topic up to the offsets, or nothing of it
alter     topic partitions config          {}
rewind    topic group                      {}, the group's committed offsets are 0
delete    topic group                      {}

A record is {"partition", "timestamp", "key", "value", "headers"}, with "offset" when it was read. Offsets
by partition are objects whose keys are strings.
"""

import itertools
import json
import random
import subprocess
import threading
import time

from prepared import CASES
from waiting import PATIENCE_S, TooLate, wait_for

PARTITIONS = 4


class Failure(AssertionError):
    """The client or the broker did not do what it should."""


def check(found, expected, what):
    if found != expected:
        raise Failure(f"{what}: {found}, not {expected}")


class Program:
    """A running program of a client; what it prints is collected by a thread."""

    def __init__(self, command, environment, log):
        self.log = log
        self.process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            env=environment,
            text=True,
            errors="replace",
        )
        self.lines = []
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.process.stdout:
            if line.endswith("\n"):  # a killed program may leave half a line
                self.lines.append(json.loads(line))

    def wait_for(self, condition, what):
        """Until the condition holds; a program that ended without it is a failure."""

        def holds():
            ended = not self.reader.is_alive()
            if condition():
                return True
            if ended:
                raise Failure(f"waited for {what}, but the program ended")

        wait_for(holds, what)

    def ask(self, do, **request):
        """Sends a request and waits for its answer."""
        answers = len(self.lines)
        self.process.stdin.write(json.dumps({"do": do, **request}) + "\n")
        self.process.stdin.flush()
        self.wait_for(lambda: len(self.lines) > answers, f"the answer to {do}")
        return self.lines[answers]

    def leave(self):
        """Ends the program's input; it must end with exit code 0."""
        self.process.stdin.close()
        check(self.process.wait(timeout=PATIENCE_S), 0, "exit code")
        self.reader.join()

    def kill(self):
        self.process.kill()
        self.process.wait()


class Feed:
    """Makes records, has them sent, and remembers what must be in the topic."""

    def __init__(self, program, topic, codecs, sabotage):
        self.program, self.topic, self.codecs, self.sabotage = program, topic, codecs, sabotage
        self.chance = random.Random(topic)
        self.start_ms = int(time.time() * 1000) - 3_600_000
        self.count = 0
        self.expected = {}
        self.ends = {str(partition): 0 for partition in range(PARTITIONS)}

    def make(self, count, codecs):
        """About `count` records, and where a reader must find them."""
        made, expected = [], {}
        for codec in codecs:
            for _ in range(-(-count // len(codecs))):
                record = self.record(codec)
                made.append(record)
                partition = str(record["partition"])
                expected[record["partition"], self.ends[partition]] = record
                self.ends[partition] += 1
        return made, expected

    def transact(self, count, group, offsets, commit):
        """Sends records in a transaction, which leaves a marker in each partition that it wrote to."""
        sent, expected = self.make(count, ["none"])
        for partition in {record["partition"] for record in sent}:
            self.ends[str(partition)] += 1
        self.program.ask(
            "transact",
            id=f"{self.topic}-writer", topic=self.topic, records=sent,
            group=group, offsets=offsets, commit=commit,
        )
        if commit:
            self.expected.update(expected)

    def send(self, count):
        """Sends about `count` records in every compression; returns what a reader must find."""
        sent, expected = self.make(count, self.codecs)
        if self.sabotage == "lose":
            sent.pop()
        if self.sabotage == "change":
            sent[0] = {**sent[0], "value": "something else"}
        self.program.ask("produce", topic=self.topic, records=sent)
        self.expected.update(expected)
        return expected

    def record(self, codec):
        self.count += 1
        size = 50_000 if self.count % 500 == 0 else self.chance.randrange(200)
        words = " ".join(self.chance.choices(["ring", "main", "größe", "水", "0123456789"], k=size // 5))
        return {
            "partition": self.chance.randrange(PARTITIONS),
            "timestamp": self.start_ms + 10 * self.count,
            "key": None if self.count % 50 == 1 else f"key-{self.count}",
            "value": None if self.count % 50 == 2 else f"{self.count} {words}",
            "headers": {"codec": codec, "empty": ""},
        }

    def offsets_at(self, timestamp):
        """For each partition, its first offset with that time or a later one."""
        found = {}
        for (partition, offset), record in sorted(self.expected.items()):
            if record["timestamp"] >= timestamp:
                found.setdefault(str(partition), offset)
        return found


def contents(*members):
    """What members have read, by partition and offset, and how many records came more than once."""
    found, deliveries = {}, 0
    for member in members:
        for line in list(member.lines):
            record = dict(line)
            found[record["partition"], record.pop("offset")] = record
            deliveries += 1
    return found, deliveries - len(found)


def check_contents(found, expected, what):
    for place in sorted(expected.keys() | found.keys()):
        if found.get(place) != expected.get(place):
            one, other = str(found.get(place))[:300], str(expected.get(place))[:300]
            raise Failure(f"{what}: at partition, offset {place} is {one}, not {other}")


class Scenario:
    """One client against one broker. `start` starts its program with further words."""

    def __init__(self, client, start, name, prepared, records, sabotage=None):
        self.client, self.start, self.records, self.sabotage = client, start, records, sabotage
        self.topic = self.group = name
        self.prepared = prepared
        self.programs = []
        self.assignors = itertools.cycle(client.assignor)

    def run(self):
        """Returns a line that says what was done."""
        try:
            # It joins its group and reads while the other steps run.
            group = [f"{self.group}-prepared", *self.client.assignor[-1:]] if self.client.groups else []
            reader = self.program(self.prepared, *group)
            self.admin = self.program()
            self.admin.ask(
                "create", topic=self.topic, partitions=PARTITIONS, config={"retention.ms": "86400000"}
            )
            self.feed = Feed(self.admin, self.topic, self.client.codecs, self.sabotage)
            summary = self.groups() if self.client.groups else self.without_groups()
            self.administration()
            self.admin.leave()
            self.check_prepared(reader)
            return f"{len(self.feed.expected)} records, {summary}; {len(reader.lines)} around gaps"
        finally:
            for program in self.programs:
                program.kill()

    def program(self, *words):
        program = self.start(*words)
        self.programs.append(program)
        return program

    def member(self):
        return self.program(self.topic, self.group, *itertools.islice(self.assignors, 1))

    def read(self, expected, what, *members):
        """Waits until the members together have read as much as expected, then compares."""

        def enough():
            lines = sum(len(member.lines) for member in members)
            return lines >= len(expected) and len(contents(*members)[0]) >= len(expected)

        try:
            members[0].wait_for(enough, what)
        finally:
            check_contents(contents(*members)[0], expected, what)

    def check_prepared(self, reader):
        """Compacted logs, aborted transactions and a deleted prefix: each record once and in order."""
        cases = [case for case in CASES if case.name not in self.client.unreadable]
        read_committed = "read_committed" not in self.client.lacks
        expected = {case.name: case.expected(read_committed) for case in cases}

        def unfinished():
            found = contents(reader)[0]
            return [name for name, records in expected.items() if max(records) not in found]

        try:
            reader.wait_for(lambda: not unfinished(), "the prepared topic")
        except (TooLate, Failure) as error:
            raise Failure(f"{error}; stuck in: {', '.join(unfinished())}") from None
        reader.leave()
        found = contents(reader)[0]
        for case in cases:
            # A client that does not filter transactions also hands out their markers.
            ignored = set() if read_committed else case.markers()
            offsets = [line["offset"] for line in reader.lines if line["partition"] == case.partition]
            order = [(case.partition, offset) for offset in offsets if offset not in ignored]
            check_contents({place: found[place] for place in order}, expected[case.name], case.name)
            check(order, sorted(expected[case.name]), f"{case.name}: order")

    def without_groups(self):
        self.feed.send(self.records)
        reader = self.program(self.topic)
        self.read(self.feed.expected, "all records", reader)
        reader.leave()
        return "read without a group"

    def groups(self):
        feed = self.feed
        feed.send(self.records)
        first = self.member()
        first.wait_for(lambda: first.lines, "the first record")
        second = self.member()
        second.wait_for(lambda: second.lines or not feed.send(50), "a record of the second member")
        self.read(feed.expected, "records while a member joins", first, second)
        wait_for(lambda: self.shares_are_fair(first, second), "two partitions for each member", patience_s=1)

        second.leave()
        feed.send(self.records)
        self.read(feed.expected, "records after a member left", first, second)
        first.leave()
        twice = contents(first, second)[1]

        if self.sabotage == "commit":
            self.admin.ask("rewind", topic=self.topic, group=self.group)
        rest = feed.send(self.records)
        third = self.member()
        self.read(rest, "the rest", third)
        self.whole_description(state="Stable", members=1, committed=feed.ends)
        third.leave()
        check(len(third.lines), len(rest), "records of the rest")
        if "transactions" not in self.client.lacks:
            self.transactions()

        self.admin.ask("rewind", topic=self.topic, group=self.group)
        fourth = self.member()
        self.read(feed.expected, "everything again", fourth)
        fourth.leave()
        check(len(fourth.lines), len(feed.expected), "records of everything again")
        return f"{twice} of them twice while members came and went"

    def transactions(self):
        """Records count together with how far the group has read, or neither does."""
        before = dict(self.feed.ends)
        self.feed.send(self.records)
        behind = dict(self.feed.ends)
        for commit, committed in [(False, before), (True, behind)]:
            self.feed.transact(self.records, self.group, behind, commit)
            self.described(committed=committed, last=self.feed.ends)
        # Some clients do not commit that they have read a marker: let something follow the last one.
        self.feed.send(self.records)

    def shares_are_fair(self, first, second):
        """Whether new records of two partitions go to one member, and those of the others to the other."""
        fresh = self.feed.send(self.records)
        self.read(self.feed.expected, "records of two members", first, second)
        shares = [
            {line["partition"] for line in member.lines if (line["partition"], line["offset"]) in fresh}
            for member in [first, second]
        ]
        return sorted(map(len, shares)) == [2, 2] and not shares[0] & shares[1]

    def whole_description(self, **group):
        middle = self.feed.start_ms + 5 * self.feed.count
        self.described(
            partitions=PARTITIONS,
            config={"retention.ms": "86400000"},
            first=dict.fromkeys(self.feed.ends, 0),
            last=self.feed.ends,
            at=self.feed.offsets_at(middle),
            timestamp=middle,
            **group,
        )

    def described(self, timestamp=0, **wanted):
        """Asks until the fields are as wanted: metadata and commits may take a moment."""
        wanted = {name: value for name, value in wanted.items() if name not in self.client.lacks}

        def different():
            found = self.admin.ask("describe", topic=self.topic, group=self.group, timestamp=timestamp)
            return {name: found.get(name) for name in wanted if found.get(name) != wanted[name]}

        try:
            wait_for(lambda: not different(), "a description", patience_s=5)
        except TooLate:
            for name, value in different().items():
                raise Failure(f"{name} as described: {value}, not {wanted[name]}") from None

    def administration(self):
        """What is left when the members are gone; then changes, and the end of it all."""
        of_group = dict(state="Empty", members=0, committed=self.feed.ends) if self.client.groups else {}
        self.whole_description(**of_group)
        if "alter" not in self.client.lacks:
            changed = {"retention.ms": "7200000"}
            self.admin.ask("alter", topic=self.topic, partitions=PARTITIONS + 2, config=changed)
            self.described(partitions=PARTITIONS + 2, config=changed)
        self.admin.ask("delete", topic=self.topic, group=self.group)
        self.gone()

    def gone(self):
        """Lists are asked for until neither topic nor group is in them."""

        def left():
            found = self.admin.ask("list")
            names = {self.topic} & {*found["topics"]}
            if self.client.groups and "deletion of groups" not in self.client.lacks:
                names |= {self.group} & {*found["groups"]}
            return names

        wait_for(lambda: not left(), lambda: f"the end of {left()}", patience_s=5)
