"""What tools conclude about the broker's version, and what they say of the features that it lacks."""

import os
import subprocess

from broker import Broker
from clients import Go
from java import Kafka
from nodes import Cluster


def franz_go_guess(broker: Broker | Cluster, kafka: Kafka) -> None:
    """franz-go names a release after 3.9 only if the broker has exactly its APIs."""
    command = Go(os.path.dirname(kafka.jars)).command(["franzguess"])
    guesses = subprocess.check_output([*command, broker.bootstrap], text=True, timeout=60).splitlines()
    expected = "v4.4" if broker.foreign else "at least v3.9"
    assert guesses == [expected] * broker.nodes, guesses
    print(f"  franz-go guesses: {guesses[0]}")


def absent_features(broker: Broker | Cluster, kafka: Kafka) -> None:
    """kafka-delegation-tokens fails with the cause."""

    def failure(tool: str, *words: str) -> str:
        command = [*kafka.java, f"org.apache.kafka.tools.{tool}", "--bootstrap-server", broker.bootstrap]
        done = subprocess.run([*command, *words], capture_output=True, text=True, timeout=180, check=False)
        assert done.returncode != 0, done.stdout
        return done.stdout + done.stderr

    text = failure("DelegationTokenCommand", "--command-config", os.devnull, "--describe")
    assert "Delegation Token requests are not allowed on PLAINTEXT" in text, text
    print("  kafka-delegation-tokens")
