"""Reads partition 0 of orders with a rack and prints each value. It exits where another consumer would be reset."""
import sys

from confluent_kafka import Consumer, TopicPartition


def main(servers: str, rack: str) -> None:
    consumer = Consumer({
        "bootstrap.servers": servers,
        "group.id": "billing",
        "client.rack": rack,
        "auto.offset.reset": "error",
    })
    consumer.assign([TopicPartition("orders", 0, 0)])
    while True:
        message = consumer.poll()
        if message.error():
            sys.exit(str(message.error()))
        print(message.value().decode(), flush=True)


main(sys.argv[1], sys.argv[2])
