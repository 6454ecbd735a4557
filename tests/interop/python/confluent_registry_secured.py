"""confluent-kafka's registry client with any settings. See `secured/registry.py`.

A request has the client's `settings`, and a method with its `arguments`; an object among them is a schema.
The answer has the `result`, or the `status` and `error_code` of a refusal, or a connection's `error`.
"""

import json
import ssl
import sys
from typing import Any

import httpx2
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError


def call(do: str, settings: dict[str, Any], arguments: list[Any]) -> dict[str, object]:
    arguments = [Schema(json.dumps(it)) if isinstance(it, dict) else it for it in arguments]
    try:
        with SchemaRegistryClient(settings | {"max.retries": 0, "timeout": 60}) as client:
            result = getattr(client, do)(*arguments)
    except SchemaRegistryError as error:
        return {"status": error.http_status_code, "error_code": error.error_code, "message": str(error)}
    except (httpx2.TransportError, ssl.SSLError) as error:
        return {"error": repr(error)}
    return {"result": json.loads(result.schema_str) if isinstance(result, Schema) else result}


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps(call(**json.loads(line))), flush=True)
