"""confluent-kafka (librdkafka) on secured listeners. See `secured/programs.py`."""

import json
import sys
import time
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

PATIENCE_S = 60


def settings_of(login: dict[str, str], errors: list[KafkaError]) -> dict[str, Any]:
    def on_error(error: KafkaError) -> None:
        if error.code() in (KafkaError._AUTHENTICATION, KafkaError._SSL):
            errors.append(error)

    settings: dict[str, Any] = {
        "bootstrap.servers": login["bootstrap"],
        "security.protocol": login["protocol"],
        "ssl.ca.location": login["authority"],
        "error_cb": on_error,
    }
    if login["keystore"]:
        settings |= {"ssl.certificate.location": login["keystore"], "ssl.key.location": login["keystore"]}
    elif login["mechanism"] == "OAUTHBEARER":
        settings["sasl.mechanism"] = "OAUTHBEARER"
        settings["oauth_cb"] = lambda _: (login["password"], time.time() + 3600)
    else:
        settings["sasl.mechanism"] = login["mechanism"]
        settings |= {"sasl.username": login["user"], "sasl.password": login["password"]}
    return settings


def exchange(request: dict[str, Any]) -> list[str]:
    errors: list[KafkaError] = []
    settings, started = settings_of(request["login"], errors), time.monotonic()

    def check() -> None:
        if errors:
            raise KafkaException(errors[0])
        if time.monotonic() - started > PATIENCE_S:
            raise TimeoutError

    producer = Producer(settings | {"enable.idempotence": True})
    for value in request["values"]:
        producer.produce(request["topic"], value, on_delivery=lambda error, _: error and errors.append(error))
        time.sleep(request["pause_ms"] / 1000)
    try:
        while producer.flush(0.05):
            check()
        check()
    finally:
        producer.purge()
    group = {"group.id": request["group"], "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50}
    consumer = Consumer(settings | group)
    try:
        consumer.subscribe([request["topic"]])
        read: list[str] = []
        while request["values"][-1] not in read:
            for message in consumer.consume(500, timeout=0.05):
                if message.error():
                    raise KafkaException(message.error())
                read.append(message.value().decode())
            check()
        return read
    finally:
        consumer.close()


def main() -> None:
    for line in sys.stdin:
        try:
            answer: dict[str, object] = {"values": exchange(json.loads(line))}
        except (KafkaException, TimeoutError) as error:
            answer = {"error": repr(error)}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
