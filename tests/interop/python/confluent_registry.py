"""confluent-kafka's registry client and serializers. See `registry.py` beside this folder."""

import json
import sys
import traceback
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import confluent_kafka.schema_registry as sr
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.serialization import SerializationContext

from registry_formats import Avro, Format, Json, Protobuf

BOOTSTRAP, *URLS = sys.argv[1:]
PATIENCE_S = 60
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
IN_HEADER = {"schema.id.serializer": sr.header_schema_id_serializer}
NOT_REGISTERING = {"auto.register.schemas": False}
# Loading the default root certificates would take longer than most checks.
NO_ROOTS = {"ssl.ca.location": False}
# After the versions AB and BC: the schemas that each level accepts. See `Format.accepting`.
CANDIDATES = ("D", "BCD", "ABC", "C", "B", "CB")
LEVELS = {
    "NONE": CANDIDATES,
    "BACKWARD": ("BCD", "ABC", "CB"),
    "BACKWARD_TRANSITIVE": ("ABC",),
    "FORWARD": ("C", "B", "CB"),
    "FORWARD_TRANSITIVE": ("B",),
    "FULL": ("CB",),
    "FULL_TRANSITIVE": (),
}

Record = dict[str, Any]


def client(url: str) -> sr.SchemaRegistryClient:
    """A new client has nothing cached."""
    return sr.SchemaRegistryClient({"url": url, "max.retries": 0, "timeout": PATIENCE_S, **NO_ROOTS})


def writer(path: str = "") -> sr.SchemaRegistryClient:
    return client(URLS[0] + path)


def reader(path: str = "") -> sr.SchemaRegistryClient:
    return client(URLS[-1] + path)


def equal(found: object, expected: object) -> None:
    assert found == expected, f"{found!r}, not {expected!r}"


@contextmanager
def refused(error_code: int) -> Iterator[None]:
    try:
        yield
    except sr.SchemaRegistryError as error:
        equal((error.http_status_code, error.error_code), (error_code // 100, error_code))
    else:
        raise AssertionError(f"no error {error_code}")


class Topic:
    """Has a partition for each node, and gets each record in all of them."""

    def __init__(self, name: str, config: dict[str, str] | None = None):
        self.name, self.partitions = name, range(len(URLS))
        admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
        admin.create_topics([NewTopic(name, len(URLS), config=config or {})])[name].result(PATIENCE_S)
        self.producers: dict[str, Producer] = {}

    def record(self, form: Format, settings: Record | None = None, part: str = "value") -> Record:
        context = SerializationContext(self.name, part, [])
        data = form.serializer(writer(), settings or {})(form.value, context)
        return {part: data, "headers": context.headers}

    def send(self, *records: Record, codec: str = "none", error: int | None = None) -> None:
        """In one batch for each partition."""
        if codec not in self.producers:
            settings = {"bootstrap.servers": BOOTSTRAP, "compression.type": codec, "linger.ms": 10_000}
            self.producers[codec] = Producer(settings | {"topic.metadata.refresh.fast.interval.ms": 10})
            self.producers[codec].list_topics(self.name, PATIENCE_S)
        producer, errors = self.producers[codec], []
        for partition in self.partitions:
            for record in records:
                producer.produce(
                    self.name,
                    partition=partition,
                    on_delivery=lambda it, _: errors.append(it and it.code()),
                    **record,
                )
        producer.flush(PATIENCE_S)
        equal(errors, [error] * len(records) * len(self.partitions))

    def refuse(self, *records: Record, codec: str = "none") -> None:
        self.send(*records, codec=codec, error=KafkaError.INVALID_RECORD)

    def expect(self, form: Format, count: int, path: str = "") -> None:
        """Each partition starts with `count` records of the format's value."""
        consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": self.name, "fetch.wait.max.ms": 10})
        try:
            consumer.assign([TopicPartition(self.name, it, 0) for it in self.partitions])
            messages = consumer.consume(count * len(self.partitions), PATIENCE_S)
        finally:
            consumer.close()
        decode = form.deserializer(reader(path))
        values = [
            decode(it.value(), SerializationContext(self.name, "value", it.headers())) for it in messages
        ]
        equal(values, [form.value] * count * len(self.partitions))


def ids_in_payloads_and_guids_in_headers(form: Format) -> None:
    topic = Topic(form.name)
    prefixed, headed = topic.record(form), topic.record(form, IN_HEADER)
    version = reader().get_latest_version(f"{form.name}-value")
    equal((version.version, version.schema.schema_type), (1, form.kind))
    equal(version.schema.references, form.schema.references)
    equal(prefixed["value"][:5], b"\0" + version.schema_id.to_bytes(4))
    equal(dict(headed["headers"])["__value_schema_id"][:17], b"\1" + uuid.UUID(version.guid).bytes)
    topic.send(prefixed, headed)
    topic.expect(form, 2)


def referenced_versions_stay(form: Format) -> None:
    subject, customer = f"{form.name}-value", form.schema.references[0].subject
    schema_id = writer().register_schema(subject, form.schema)
    equal(reader().get_referenced_by(customer, 1), [schema_id])
    with refused(42206):
        writer().delete_version(customer, 1)
    with refused(42206):
        writer().delete_subject(customer)
    writer().delete_subject(subject)
    equal(writer().delete_subject(customer), [1])


def without_auto_registration(form: Format) -> None:
    topic, subject = Topic(form.name), f"{form.name}-value"
    with refused(40401):
        topic.record(form, NOT_REGISTERING)
    reader().set_compatibility(subject, "NONE")
    reader().register_schema(subject, form.accepting("A"))
    with refused(40403):
        topic.record(form, NOT_REGISTERING)
    schema_id = reader().register_schema(subject, form.schema)
    record = topic.record(form, NOT_REGISTERING)
    equal(int.from_bytes(record["value"][1:5]), schema_id)
    topic.send(record)
    topic.expect(form, 1)


def latest_version_is_used(form: Format) -> None:
    topic, subject = Topic(form.name), f"{form.name}-value"
    first = reader().register_schema(subject, form.schema)
    metadata = sr.Metadata(None, sr.MetadataProperties({"owner": "shop"}), None)
    newer = sr.Schema(form.schema.schema_str, form.kind, form.schema.references, metadata)
    second = reader().register_schema(subject, newer)
    assert second > first, (first, second)
    settings = ({"use.latest.version": True}, {"use.latest.with.metadata": {"owner": "shop"}})
    records = [topic.record(form, NOT_REGISTERING | it) for it in settings]
    equal([int.from_bytes(it["value"][1:5]) for it in records], [second, second])
    topic.send(*records)
    topic.expect(form, 2)


def normalization(form: Format) -> None:
    first, second = form.spellings()
    # Under one subject, Confluent's registry ignores the order of Avro's properties even so.
    plain = [writer().register_schema(f"{form.name}-plain-{n}", it) for n, it in enumerate((first, second))]
    assert plain[0] != plain[1], plain
    subject = f"{form.name}-normalized"
    schema_id = writer().register_schema(subject, first, normalize_schemas=True)
    equal(writer().register_schema(subject, second, normalize_schemas=True), schema_id)
    equal(reader().lookup_schema(subject, first, normalize_schemas=True).schema_id, schema_id)
    equal(reader().get_versions(subject), [1])
    topic, normalizing = Topic(form.name), {"normalize.schemas": True}
    topic.send(topic.record(form, normalizing), topic.record(form, normalizing | NOT_REGISTERING))
    topic.expect(form, 2)


def compatibility_levels(form: Format) -> None:
    changes, reads = writer(), reader()
    for level, accepted in LEVELS.items():
        subject = f"{form.name}-{level}"
        changes.set_compatibility(subject, "NONE")
        for kinds in ("AB", "BC"):
            changes.register_schema(subject, form.accepting(kinds))
        changes.set_compatibility(subject, level)
        equal(reads.get_compatibility(subject), level)
        found = [
            it for it in CANDIDATES if reads.test_compatibility_all_versions(subject, form.accepting(it))
        ]
        equal((level, found), (level, list(accepted)))
        for kinds in set(CANDIDATES) - set(accepted):
            with refused(40901):
                changes.register_schema(subject, form.accepting(kinds))
        if not accepted:
            # Nothing is fully compatible with both versions.
            changes.delete_version(subject, 1)
        changes.register_schema(subject, form.accepting(accepted[0] if accepted else "CB"))
        equal((level, reads.get_versions(subject)[-1]), (level, 3))


def deletion(form: Format) -> None:
    subject = f"{form.name}-value"
    topic = Topic(form.name)
    topic.send(topic.record(form))
    schema_id = reader().get_latest_version(subject).schema_id
    equal(writer().delete_version(subject, 1), 1)
    with refused(40401):
        reader().get_versions(subject)
    equal(reader().get_subjects(subject), [])
    equal(reader().get_subjects(subject, deleted=True), [subject])
    topic.expect(form, 1)
    equal(writer().delete_version(subject, 1, permanent=True), 1)
    # This also brings the node up to date, which a read of a known id does not.
    equal(reader().get_subjects(subject, deleted=True), [])
    with refused(40403):
        reader().get_schema(schema_id)
    assert writer().register_schema(subject, form.schema) > schema_id
    with refused(40407):
        writer().delete_version(subject, 1, permanent=True)
    equal(writer().delete_subject(subject), [1])
    with refused(40404):
        writer().delete_subject(subject)
    equal(writer().delete_subject(subject, permanent=True), [1])
    equal(reader().get_subjects(subject, deleted=True), [])


def contexts(form: Format) -> None:
    path, prefix = f"/contexts/.{form.name}", f":.{form.name}:"
    topic, subject = Topic(form.name), f"{form.name}-value"
    form.register_customer(writer(path))
    value = form.serializer(writer(path), {})(form.value, SerializationContext(topic.name, "value"))
    equal(value[:5], b"\0\0\0\0\2")
    topic.send({"value": value})
    topic.expect(form, 1, path)
    equal(reader().get_latest_version(prefix + subject).schema_id, 2)
    equal(reader().get_schema(2, prefix + subject).references, form.schema.references)
    equal(writer().register_schema(f"{prefix}other", form.accepting("A")), 3)
    equal(reader(path).lookup_schema("other", form.accepting("A")).schema_id, 3)
    assert f".{form.name}" in reader().get_contexts()
    with refused(40401):
        reader().get_versions(subject)


def modes(form: Format) -> None:
    subject, schema = f":.{form.name}:orders", form.accepting("A")

    def import_schema() -> int:
        # The client cannot send an id.
        body = json.dumps(schema.to_dict() | {"id": 500, "version": 7}).encode()
        url, headers = f"{URLS[0]}/subjects/{subject}/versions", {"Content-Type": "application/json"}
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(urllib.request.Request(url, body, headers), timeout=PATIENCE_S) as response:
            return json.load(response)["id"]

    equal(writer().update_mode(subject, "IMPORT"), "IMPORT")
    equal(reader().get_mode(subject), "IMPORT")
    with refused(42205):
        writer().register_schema(subject, schema)
    equal(import_schema(), 500)
    equal(reader().get_version(subject, 7).schema_id, 500)
    writer().update_mode(subject, "READONLY")
    with refused(42205):
        writer().register_schema(subject, form.accepting("AB"))
    with refused(42205):
        writer().delete_subject(subject)
    writer().update_mode(subject, "READWRITE")
    with refused(42205):
        writer().update_mode(subject, "IMPORT")
    added = writer().register_schema_full_response(subject, form.accepting("AB"))
    equal((added.schema_id, reader().get_versions(subject)), (501, [7, 8]))
    writer().delete_mode(subject)
    equal(reader().get_global_mode(), "READWRITE")


def validation(form: Format, part: str = "value") -> None:
    topic = Topic(form.name, {f"confluent.{part}.schema.validation": "true"})
    other_part = "key" if part == "value" else "value"
    topic.send({other_part: b"not checked"})
    foreign = writer().register_schema_full_response(f"{form.name}-{other_part}", form.customer())
    good = [topic.record(form, it, part) for it in ({}, IN_HEADER)]
    header = [(f"__{part}_schema_id", b"\1" + uuid.UUID(foreign.guid).bytes)]
    bad = [
        {part: b"\0" + foreign.schema_id.to_bytes(4) + b"\0"},
        {part: b"\0\x7f\xff\xff\xff\0"},
        {part: b"no id"},
        {part: b""},
        {part: good[1][part], "headers": header},
    ]
    topic.send(*good, {})
    for record in bad:
        topic.refuse(record)
    writer().delete_version(f"{form.name}-{part}", 1)
    for url in URLS:
        # A node that responds has applied the deletion.
        with refused(40401):
            client(url).get_versions(f"{form.name}-{part}")
    for record in good:
        topic.refuse(record)
    topic.send(topic.record(form, {}, part))


def validation_of_keys(form: Format) -> None:
    validation(form, "key")


def validation_of_compressed_batches(form: Format) -> None:
    topic = Topic(form.name, {"confluent.value.schema.validation": "true"})
    # librdkafka compresses only what gets smaller.
    padding = {"key": b"k" * 1000}
    good = [topic.record(form, it) | padding for it in ({}, IN_HEADER)]
    for codec in CODECS:
        topic.refuse({"value": b"\0\x7f\xff\xff\xff\0"} | padding, codec=codec)
        topic.send(*good, codec=codec)
    topic.expect(form, len(good) * len(CODECS))


def validation_by_record_name(form: Format) -> None:
    strategies = {
        "TopicRecordNameStrategy": sr.topic_record_subject_name_strategy,
        "RecordNameStrategy": sr.record_subject_name_strategy,
    }
    for name, strategy in strategies.items():
        config = {
            "confluent.value.schema.validation": "true",
            "confluent.value.subject.name.strategy": f"io.confluent.kafka.serializers.subject.{name}",
        }
        topic = Topic(f"{form.name}-{name}", config)
        topic.refuse(topic.record(form))
        topic.send(*(topic.record(form, it | {"subject.name.strategy": strategy}) for it in ({}, IN_HEADER)))
        topic.expect(form, 2)


FOR_EACH_FORMAT = (
    ids_in_payloads_and_guids_in_headers,
    referenced_versions_stay,
    without_auto_registration,
    latest_version_is_used,
    normalization,
    compatibility_levels,
    contexts,
    validation,
    validation_by_record_name,
)
FOR_AVRO = (deletion, modes, validation_of_keys, validation_of_compressed_batches)


def run(check: Callable[[Format], None], kind: type[Format]) -> bool:
    failure = ""
    try:
        form = kind(f"shop{uuid.uuid4().hex[:8]}")
        form.register_customer(writer())
        check(form)
    except Exception:
        failure = traceback.format_exc()
    print(f"{check.__name__}, {kind.kind}: {'FAILED' if failure else 'ok'}\n{failure}", end="", flush=True)
    return not failure


def main() -> int:
    checks = [(it, kind) for it in FOR_EACH_FORMAT for kind in (Avro, Protobuf, Json)]
    checks += [(it, Avro) for it in FOR_AVRO]
    with ThreadPoolExecutor(6) as pool:
        return 0 if all(list(pool.map(lambda it: run(*it), checks))) else 1


if __name__ == "__main__":
    sys.exit(main())
