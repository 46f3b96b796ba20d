"""steadytraffic.py SERVERS TOPIC publishes 50 messages a second and consumes them in a group, until it is killed.

It prints "producer" for each acknowledgement and "consumer" for each delivery.
"""

import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer


def acknowledged(error: KafkaError | None, _: Message) -> None:
    if error is None:
        os.write(1, b"producer\n")


def produce(servers: str, topic: str) -> None:
    producer = Producer({"bootstrap.servers": servers})
    while True:
        producer.produce(topic, b"tick", on_delivery=acknowledged)
        time.sleep(0.02)
        producer.poll(0)


def main(servers: str, topic: str) -> None:
    threading.Thread(target=produce, args=(servers, topic), daemon=True).start()
    consumer = Consumer({"bootstrap.servers": servers, "group.id": topic})
    consumer.subscribe([topic])
    while True:
        message = consumer.poll()
        if message is not None and message.error() is None:
            os.write(1, b"consumer\n")


main(sys.argv[1], sys.argv[2])
