"""delayedjobs.py SERVERS CODEC... is the librdkafka producer of delay_interop_test.go, which describes it."""

import functools
import select
import sys
import time
from typing import Optional

from confluent_kafka import KafkaError, Message, Producer


def report(key: str, n: int, error: Optional[KafkaError], job: Message) -> None:
    print(error or f"{key} {n} {job.offset()}", flush=True)


def send(producer: Producer, key: str, n: int) -> None:
    delay = 200 + n * 37 % 1000
    due = int(time.time() * 1000) + delay
    header = ("mortarmq-deliver-at-ms", str(due)) if n % 2 else ("mortarmq-delay-ms", str(delay))
    producer.produce(
        "jobs",
        f"{due} {'x' * 100}",
        key,
        partition=0,
        timestamp=1000 + n,
        headers=[header],
        on_delivery=functools.partial(report, key, n),
    )


def main() -> None:
    config = {"bootstrap.servers": sys.argv[1], "enable.idempotence": True}
    producers = {f"librdkafka-{codec}": Producer({**config, "compression.type": codec}) for codec in sys.argv[2:]}
    first = 0
    while not select.select([sys.stdin], [], [], 0.1)[0]:
        for key, producer in producers.items():
            for n in range(first, first + 20):
                send(producer, key, n)
            producer.poll(0)
        first += 20
    for producer in producers.values():
        producer.flush()


main()
