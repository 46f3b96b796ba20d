"""Runs a job of ../scripts.go with confluent-kafka. Arguments: the broker's address and the job."""

import json
import sys
import time
from dataclasses import dataclass

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

# How many bytes are published between two looks at the clock.
CHUNK_BYTES = 64 << 10
# How many bytes may wait for their acknowledgement.
WINDOW_BYTES = 8 << 20


@dataclass
class Job:
    kind: str
    topic: str
    size: int
    callers: int
    count: int
    seconds: float


def report(messages: int, total: int, began: float) -> None:
    print(json.dumps({"messages": messages, "total": total, "seconds": time.monotonic() - began}))


def raise_failure(error: KafkaError | None, _: Message) -> None:
    if error:
        raise KafkaException(error)


def publish(broker: str, job: Job) -> None:
    single = job.kind == "single"
    config: dict[str, str | int] = {
        "bootstrap.servers": broker,
        "enable.idempotence": True,
        "delivery.report.only.error": True,
    }
    producer = Producer(config | {"linger.ms": 0} if single else config)
    value = b"x" * job.size
    chunk = 1 if single else max(1, CHUNK_BYTES // job.size)

    def publish_for(seconds: float, chunk: int) -> int:
        sent, end = 0, time.monotonic() + seconds
        while sent == 0 or time.monotonic() < end:
            for _ in range(chunk):
                producer.produce(job.topic, value, on_delivery=raise_failure)
            sent += chunk
            if single:
                producer.flush()
            while len(producer) * job.size > WINDOW_BYTES:
                producer.poll(0.001)
        producer.flush()
        return sent

    # The first message waits for the metadata and a producer id.
    untimed = publish_for(0, 1) + publish_for(job.seconds / 2, chunk)
    began = time.monotonic()
    timed = publish_for(job.seconds / 2, chunk)
    report(timed, untimed + timed, began)


def drain(broker: str, job: Job) -> None:
    consumer = Consumer({"bootstrap.servers": broker, "group.id": job.topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([job.topic])

    def read(count: int) -> int:
        got = 0
        while got < count:
            for message in consumer.consume(min(1000, count - got), 1):
                raise_failure(message.error(), message)
                got += 1
        return got

    untimed = read(job.count // 2)
    began = time.monotonic()
    timed = read(job.count - untimed)
    report(timed, untimed + timed, began)
    consumer.close()


def main(broker: str, argument: str) -> None:
    job = Job(**json.loads(argument))
    (drain if job.kind == "drain" else publish)(broker, job)


main(*sys.argv[1:])
