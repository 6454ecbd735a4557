"""The deadlines of the chart's pre-stop hook, with stand-ins for the clock, the node and the DNS."""

import re
import subprocess
from typing import NamedTuple

from chart import CHART

NEVER = 10**6
# A refusal takes the command's timeout of 10 s, and the hook sleeps for 1 s.
ROUND = 11
# Partitions always need the node. Another one has the permit from `held_from` until `held_until`.
# The node is not ready from `unready_from` until `unready_until`. Its probe then names `unready_part`.
STAND_INS = """
unset SECONDS; SECONDS=0
sleep() { SECONDS=$((SECONDS + round)); }
log() { :; }
stop_if_requested() { :; }
is_unready() { ((unready_from <= SECONDS && SECONDS < unready_until)); }
probe() {
  if is_unready; then
    printf 'HTTP/1.0 503 Service Unavailable\\r\\n\\r\\n%s: a reason\\n' "$unready_part"
  else
    printf 'HTTP/1.0 200 OK\\r\\n\\r\\nready\\n'
  fi
}
is_replaced() { false; }
is_cluster_stopping() { ((is_stopping)) || is_unready; }
ringmain() {
  if [[ $* == *--help* ]]; then
    echo --reserve
  elif ((held_from <= SECONDS && SECONDS < held_until)); then
    echo 'node 2 has the permit to stop' && false
  elif [[ $* == *--reserve*--ignore-partitions* ]]; then
    echo permit >&3
  else
    echo 'partitions would fall below min.insync.replicas' && false
  fi
}
exec 3>&1
trap 'echo $SECONDS' EXIT
"""


class Case(NamedTuple):
    name: str
    timeout: int
    quorum_timeout: int
    held: tuple[int, int]
    ends_at: int
    gets_permit: bool = True
    is_cluster_stopping: bool = False
    unready: tuple[int, int] = (0, 0)
    unready_part: str = "quorum"


CASES = [
    Case("a pod whose time is up takes the permit", 100, 0, (0, 0), ends_at=100),
    Case("and waits for it without a quorum timeout", 100, 0, (90, 125), ends_at=125),
    Case("but for only 45 s", 100, 0, (90, NEVER), ends_at=145, gets_permit=False),
    Case("a permit renews a timeout that still runs", 200, 900, (50, 100), ends_at=300),
    Case("and one that has run out by 60 s", 200, 900, (200, 250), ends_at=310),
    Case("and none while the cluster stops", 200, 900, (50, 250), ends_at=250, is_cluster_stopping=True),
    Case("a renewal leaves the last 45 s", 200, 100, (50, 150), ends_at=255),
    Case("a long election does not count", 200, 900, (0, 0), ends_at=310, unready=(0, 110)),
    Case("nor does a later one", 200, 900, (0, 0), ends_at=310, unready=(187, 297)),
    Case("and it leaves the last 45 s", 200, 100, (0, 0), ends_at=255, unready=(0, 110)),
    Case("a lost quorum gets the timeout", 200, 900, (0, 0), 200, gets_permit=False, unready=(0, NEVER)),
    Case("a starting node gets 15 s", 200, 900, (0, 0), 15, False, unready=(0, NEVER), unready_part="broker"),
    Case("as does the last one to stop", 200, 900, (0, 0), 70, False, True, unready=(55, NEVER)),
]


def check() -> None:
    script = (CHART / "files/pre-stop").read_text()
    for name in re.findall(r"^(\w+)\(\)", STAND_INS, re.M):
        script = re.sub(
            rf"^{name}\(\) (\{{ [^\n]*\}}|[{{(]\n.*?\n[}})][^\n]*)$", "", script, flags=re.M | re.S
        )
    assert not re.search("/dev/tcp|/proc/|/run/ringmain/stop-now ]|getent", script), "it needs a stand-in"
    for case in CASES:
        variables = (
            f"FIRST_NODE_ID=1 POD_NAME=pod-0 round={ROUND} held_from={case.held[0]} "
            f"held_until={case.held[1]} is_stopping={case.is_cluster_stopping:d} "
            f"unready_from={case.unready[0]} unready_until={case.unready[1]} unready_part={case.unready_part}"
        )
        arguments = ["pre-stop", str(case.timeout), str(case.quorum_timeout)]
        command = ["bash", "-c", variables + STAND_INS + script, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        *permits, end = done.stdout.split()
        assert not done.stderr and len(permits) == case.gets_permit, (
            f"{case.name}: {done.stdout}{done.stderr}"
        )
        assert abs(int(end) - case.ends_at) <= ROUND, f"{case.name}: it ended after {end} s"
