"""A producer and a consumer of librdkafka that run until they are terminated. usage: BOOTSTRAP TOPIC"""

import sys

from confluent_kafka import Consumer, Producer

bootstrap, topic = sys.argv[1:]
producer = Producer({"bootstrap.servers": bootstrap, "client.id": "rd-producer"})
consumer = Consumer({"bootstrap.servers": bootstrap, "client.id": "rd-consumer", "group.id": "rd"})
consumer.subscribe([topic])
while True:
    producer.produce(topic, b"value")
    producer.flush()
    consumer.consume(100, 0.1)
