"""Applications on Kafka's libraries: Kafka Connect and Kafka Streams, each through a broker's restart."""

import collections
import os
import shutil
import subprocess
import tempfile

from waiting import PATIENCE_S, wait_for


class App:
    """A Java program with a folder of its own; its output is shown when something fails."""

    def __init__(self, kafka, folder, *words):
        self.log = open(os.path.join(folder, "log"), "a+")
        command = [*kafka.java, *words]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=self.log, stderr=self.log)

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure is None:
            self.process.terminate()
            self.process.stdin.close()
            try:
                self.process.wait(timeout=PATIENCE_S)
            except subprocess.TimeoutExpired:
                subprocess.run(["jstack", str(self.process.pid)], check=False)
                self.kill()
                raise
        else:
            self.kill()

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.log.seek(0)
        print(self.log.read()[-5000:])


def connect_files(broker, kafka):
    """A standalone worker copies lines from file to topic to file."""
    with tempfile.TemporaryDirectory(dir=os.path.dirname(kafka.jars)) as folder:
        topic = f"connect-{os.getpid()}"
        source, sink = os.path.join(folder, "from"), os.path.join(folder, "to")
        worker = {
            "bootstrap.servers": broker.bootstrap,
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "offset.storage.file.filename": os.path.join(folder, "offsets"),
            "offset.flush.interval.ms": "1000",
            "listeners": "http://127.0.0.1:0",
            "plugin.discovery": "service_load",  # else each class of each jar is looked at
        }
        source_connector = {
            "name": f"source-{topic}",
            "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
            "file": source,
            "topic": topic,
            "topic.creation.default.partitions": "1",
            "topic.creation.default.replication.factor": "-1",
        }
        sink_connector = {
            "name": f"sink-{topic}",
            "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector",
            "file": sink,
            "topics": topic,
        }
        files = [
            properties(folder, "worker", worker),
            properties(folder, "source", source_connector),
            properties(folder, "sink", sink_connector),
        ]
        written = []

        def write(count):
            lines = [f"line {number}" for number in range(len(written), len(written) + count)]
            written.extend(lines)
            with open(source, "a") as file:
                file.write("".join(f"{line}\n" for line in lines))

        def arrived():
            """Each line at least once, in order."""
            if not os.path.exists(sink):
                return False
            with open(sink) as file:
                return list(dict.fromkeys(file.read().splitlines())) == written

        write(5000)
        words = ["ConnectWorker", *files]
        with App(kafka, folder, *words):
            wait_for(arrived, "the first lines")
            write(5000)
            broker.restart()
            write(5000)
            wait_for(arrived, "all lines after a restart of the broker")
        write(100)
        with App(kafka, folder, *words):
            wait_for(arrived, "all lines after a restart of the worker")
        with open(sink) as file:
            twice = len(file.readlines()) - len(written)
        print(f"  Kafka Connect: {len(written)} lines from file to file, {twice} of them twice")


def properties(folder, name, entries):
    path = os.path.join(folder, f"{name}.properties")
    with open(path, "w") as file:
        file.write("".join(f"{key}={value}\n" for key, value in entries.items()))
    return path


def word_count(broker, kafka, kcat, guarantee):
    """The counts are right after restarts of the broker and of the application, without its state. With
    exactly_once_v2 the broker may be killed."""
    with tempfile.TemporaryDirectory(dir=os.path.dirname(kafka.jars)) as folder:
        source, sink = f"words-{guarantee}-{os.getpid()}", f"counts-{guarantee}-{os.getpid()}"
        kcat.create(broker, source)
        kcat.create(broker, sink)
        expected = collections.Counter()

        def write(count):
            lines = [f"ring main {number % 100} {number}" for number in range(count)]
            expected.update(word for line in lines for word in line.split())
            kcat.kcat(broker.bootstrap, "-P", "-t", source, input="\n".join(lines).encode())

        def counts():
            words = ["-C", "-t", sink, "-o", "beginning", "-e", "-q", "-K", " "]
            text = kcat.kcat(broker.bootstrap, *words, stdout=subprocess.PIPE).stdout.decode()
            return {word: int(count) for word, count in map(str.split, text.splitlines())}

        state = os.path.join(folder, "state")
        words = ["WordCount", broker.bootstrap, source, sink, state, guarantee]
        write(2000)
        with App(kafka, folder, *words):
            wait_for(lambda: counts() == expected, "the first counts")
            if guarantee == "exactly_once_v2":
                write(2000)
                broker.crash()
            else:
                broker.restart()
            write(2000)
            wait_for(lambda: counts() == expected, "the counts after a restart of the broker")
        shutil.rmtree(state)
        write(2000)
        with App(kafka, folder, *words):
            wait_for(lambda: counts() == expected, "the counts after a restart without state")
        print(f"  Kafka Streams, {guarantee}: {sum(expected.values())} words counted")
