"""Schemas and serializers of the three formats, for `confluent_registry.py`."""

import json
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2
from google.type import date_pb2


class Format:
    """An order with the record name `NAME.Order`, which refers to a customer in another subject."""

    kind: str
    schema: Schema
    value: Any

    def __init__(self, name: str):
        self.name, self.record_name = name, f"{name}.Order"

    def serializer(self, client: SchemaRegistryClient, settings: dict[str, Any]) -> Any:
        raise NotImplementedError

    def deserializer(self, client: SchemaRegistryClient) -> Any:
        raise NotImplementedError

    def register_customer(self, client: SchemaRegistryClient) -> None:
        client.register_schema(self.schema.references[0].subject, self.customer())

    def customer(self) -> Schema:
        raise NotImplementedError

    def spellings(self) -> tuple[Schema, Schema]:
        """Two schemas that are equal only when normalized."""
        raise NotImplementedError

    @classmethod
    def accepting(cls, kinds: str) -> Schema:
        """A schema that can read another's data if it has all of its letters."""
        raise NotImplementedError


class Avro(Format):
    kind = "AVRO"

    def __init__(self, name: str):
        super().__init__(name)
        fields = [
            {"name": "customer", "type": f"{name}.Customer"},
            {"name": "note", "type": ["null", "string"], "default": None},
        ]
        text = json.dumps({"type": "record", "name": "Order", "namespace": name, "fields": fields})
        self.schema = Schema(text, self.kind, [SchemaReference(f"{name}.Customer", f"{name}/customer", 1)])
        self.value = {"customer": {"name": "Zoë"}, "note": "fragile"}

    def serializer(self, client: SchemaRegistryClient, settings: dict[str, Any]) -> Any:
        return AvroSerializer(client, self.schema, conf=settings)

    def deserializer(self, client: SchemaRegistryClient) -> Any:
        return AvroDeserializer(client)

    def customer(self) -> Schema:
        fields = [{"name": "name", "type": "string"}]
        return Schema(json.dumps({"type": "record", "name": f"{self.name}.Customer", "fields": fields}))

    def spellings(self) -> tuple[Schema, Schema]:
        return Schema('{"type":"string","b":1,"a":2}'), Schema('{"type":"string","a":2,"b":1}')

    @classmethod
    def accepting(cls, kinds: str) -> Schema:
        return Schema(json.dumps({"type": "enum", "name": "Kind", "symbols": list(kinds)}))


class Json(Format):
    kind = "JSON"

    def __init__(self, name: str):
        super().__init__(name)
        properties = {"customer": {"$ref": "customer.json"}, "note": {"type": "string"}}
        text = json.dumps({"title": self.record_name, "type": "object", "properties": properties})
        self.schema = Schema(text, self.kind, [SchemaReference("customer.json", f"{name}/customer", 1)])
        self.value = {"customer": {"name": "Zoë"}, "note": "fragile"}

    def serializer(self, client: SchemaRegistryClient, settings: dict[str, Any]) -> Any:
        return JSONSerializer(self.schema, client, conf=settings)

    def deserializer(self, client: SchemaRegistryClient) -> Any:
        return JSONDeserializer(None, schema_registry_client=client)

    def customer(self) -> Schema:
        return Schema('{"type":"object","properties":{"name":{"type":"string"}}}', self.kind)

    def spellings(self) -> tuple[Schema, Schema]:
        first, second = '{"type":"string","maxLength":9}', '{"maxLength":9,"type":"string"}'
        return Schema(first, self.kind), Schema(second, self.kind)

    @classmethod
    def accepting(cls, kinds: str) -> Schema:
        return Schema(json.dumps({"enum": list(kinds)}), cls.kind)


CUSTOMER_FILE = """
    name: "NAME/customer.proto" package: "NAME" syntax: "proto3"
    message_type { name: "Customer" field { name: "name" number: 1 type: TYPE_STRING } }
"""
ORDER_FILE = """
    name: "NAME/order.proto" package: "NAME" syntax: "proto3"
    dependency: ["NAME/customer.proto", "google/protobuf/timestamp.proto", "google/type/date.proto"]
    message_type { name: "First" }
    message_type {
        name: "Order"
        field { name: "customer" number: 1 type: TYPE_MESSAGE type_name: ".NAME.Customer" }
        field { name: "placed" number: 2 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" }
        field { name: "due" number: 3 type: TYPE_MESSAGE type_name: ".google.type.Date" }
    }
"""
ORDER_TEXT = """
    syntax = "proto3";
    package NAME;
    import "NAME/customer.proto";
    import "google/protobuf/timestamp.proto";
    import "google/type/date.proto";
    message First {}
    message Order {
        .NAME.Customer customer = 1;
        .google.protobuf.Timestamp placed = 2;
        .google.type.Date due = 3;
    }
"""


class Protobuf(Format):
    """The serializer sends descriptors; `schema` is the same file as text."""

    kind = "PROTOBUF"

    def __init__(self, name: str):
        super().__init__(name)
        pool = descriptor_pool.DescriptorPool()
        for module in (timestamp_pb2, date_pb2):
            pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
        for text in (CUSTOMER_FILE, ORDER_FILE):
            file = text_format.Parse(text.replace("NAME", name), descriptor_pb2.FileDescriptorProto())
            pool.AddSerializedFile(file.SerializeToString())
        self.order = message_factory.GetMessageClass(pool.FindMessageTypeByName(self.record_name))
        imported = f"{name}/customer.proto"
        references = [SchemaReference(imported, imported, 1)]
        self.schema = Schema(ORDER_TEXT.replace("NAME", name), self.kind, references)
        self.value = self.order(customer={"name": "Zoë"}, placed={"seconds": 5}, due={"year": 2030})

    def serializer(self, client: SchemaRegistryClient, settings: dict[str, Any]) -> Any:
        return ProtobufSerializer(self.order, client, settings)

    def deserializer(self, client: SchemaRegistryClient) -> Any:
        return ProtobufDeserializer(self.order, schema_registry_client=client)

    def customer(self) -> Schema:
        return self.file(f"package {self.name}; message Customer {{ string name = 1; }}")

    def spellings(self) -> tuple[Schema, Schema]:
        a, b = "int32 a = 1;", "int32 b = 2;"
        return self.file(f"message M {{ {b} {a} }}"), self.file(f"message M {{ {a} {b} }}")

    @classmethod
    def accepting(cls, kinds: str) -> Schema:
        return cls.file(" ".join(f"message {it} {{}}" for it in kinds))

    @classmethod
    def file(cls, body: str) -> Schema:
        return Schema(f'syntax = "proto3"; {body}', cls.kind)
