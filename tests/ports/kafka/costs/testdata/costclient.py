"""Performs the tasks on its standard input with librdkafka. clients_test.go describes them."""
import json
import sys
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

Task = dict[str, Any]


def produce(task: Task) -> None:
    values = Path(task["values"]).read_bytes().split()
    transaction = task["transaction"]
    delays = 0.0

    def acknowledged(error: KafkaError | None, message: Message) -> None:
        nonlocal delays
        if error:
            raise KafkaException(error)
        delays += message.latency() * 1000

    producer = Producer(task["config"])
    producer.list_topics(task["topic"])
    if transaction:
        producer.init_transactions()
    else:
        producer.produce(task["topic"])
        producer.flush()
    print("ready", flush=True)
    for i in range(task["messages"]):
        if transaction and i % transaction == 0:
            producer.begin_transaction()
        producer.produce(task["topic"], values[i % len(values)], str(i), on_delivery=acknowledged)
        if transaction and (i + 1) % transaction == 0:
            producer.commit_transaction()
        if task["pause_ms"]:
            time.sleep(task["pause_ms"] / 1000)
            producer.poll(0)
    producer.flush()
    print(delays / task["messages"], flush=True)


def read(consumer: Consumer, messages: int) -> float:
    """Returns the sum of the messages' delays in milliseconds."""
    delays = 0.0
    for _ in range(messages):
        message = consumer.poll()
        if message.error():
            raise KafkaException(message.error())
        delays += time.time() * 1000 - message.timestamp()[1]
    return delays


def consume(task: Task) -> None:
    config = {**task["config"], "auto.offset.reset": "earliest"}
    if "fetch.max.wait.ms" in config:
        config["fetch.wait.max.ms"] = config.pop("fetch.max.wait.ms")
    if "group.id" in config:
        consumer = Consumer(config)
        consumer.subscribe([task["topic"]])
    else:
        consumer = Consumer({**config, "group.id": "unused", "enable.auto.commit": False})
        consumer.list_topics(task["topic"])
        consumer.assign([TopicPartition(task["topic"], i, offset) for i, offset in enumerate(task["offsets"])])
    read(consumer, task["warmup"])
    print("ready", flush=True)
    print(read(consumer, task["messages"]) / task["messages"], flush=True)
    consumer.close()


def main() -> None:
    for line in sys.stdin:
        task = json.loads(line)
        if "values" in task:
            produce(task)
        else:
            consume(task)
        print("closed", flush=True)


if __name__ == "__main__":
    main()
