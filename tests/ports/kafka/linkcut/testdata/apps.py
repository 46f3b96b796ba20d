"""Runs applications with librdkafka. programs_test.go describes the lines."""

import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer


def report(name: str, event: str, text: bytes | None) -> None:
    os.write(1, f"{name} {event} {(text or b'').decode()}\n".encode())


def produce(name: str, servers: str) -> None:
    def on_delivery(error: KafkaError | None, message: Message) -> None:
        if error is None:
            report(name, "acked", message.value())
        else:
            report(name, "failed", str(error).encode())

    producer = Producer({"bootstrap.servers": servers, "acks": "all"})
    while True:
        producer.produce("output", f"{name}@{time.time_ns() // 1_000_000}".encode(), on_delivery=on_delivery)
        producer.poll(0.1)
        time.sleep(0.5)


def consume(name: str, servers: str) -> None:
    consumer = Consumer({"bootstrap.servers": servers, "group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe(["input"])
    while True:
        message = consumer.poll()
        if message is not None and message.error() is None:
            report(name, "got", message.value())


for line in sys.stdin:
    for role in produce, consume:
        threading.Thread(target=role, args=line.split(), daemon=True).start()
