"""Prints the records of the topic "jobs" as a share consumer with default settings. Arguments: broker, CA file."""

import sys

from confluent_kafka import KafkaException, ShareConsumer


def main(broker: str, ca_file: str) -> None:
    consumer = ShareConsumer(
        {"bootstrap.servers": broker, "group.id": "workers", "security.protocol": "SSL", "ssl.ca.location": ca_file}
    )
    consumer.subscribe(["jobs"])
    while True:
        for message in consumer.poll(0.2):
            if message.error():
                raise KafkaException(message.error())
            print((message.value() or b"").decode(), flush=True)


main(*sys.argv[1:])
