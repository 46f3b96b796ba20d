"""Publishes a word with kafka-python, then prints and commits the group's next message: roundtrip.py ADDRESS WORD."""

import sys

from kafka import KafkaConsumer, KafkaProducer

address, word = sys.argv[1:]
producer = KafkaProducer(bootstrap_servers=address)
producer.send("orders", key=b"one", value=word.encode()).get()
producer.close()

consumer = KafkaConsumer("orders", bootstrap_servers=address, group_id="billing", auto_offset_reset="earliest")
print(next(consumer).value.decode())
consumer.close()
