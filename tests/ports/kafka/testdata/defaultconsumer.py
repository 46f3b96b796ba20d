"""A member of the group billing with the consumer protocol and default settings. It exits on any disturbance."""
import sys

from confluent_kafka import Consumer, TopicPartition


def lost(_: Consumer, partitions: list[TopicPartition]) -> None:
    sys.exit(f"lost {partitions}")


def main(servers: str) -> None:
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "billing", "group.protocol": "consumer"})
    expected: dict[int, int] = {}
    consumer.subscribe(["orders"], on_revoke=lambda *_: expected.clear(), on_lost=lost)
    while True:
        message = consumer.poll()
        if message.error():
            sys.exit(str(message.error()))
        partition, offset = message.partition(), message.offset()
        if expected.get(partition, offset) != offset:
            sys.exit(f"partition {partition} continued at {offset}, not {expected[partition]}")
        expected[partition] = offset + 1


main(sys.argv[1])
