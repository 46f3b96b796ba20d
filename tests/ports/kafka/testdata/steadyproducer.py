"""steadyproducer.py SERVERS TOPIC [KEY=VALUE...] publishes ten messages a second until it is killed."""

import sys
import time

from confluent_kafka import Producer

servers, topic, *settings = sys.argv[1:]
producer = Producer({"bootstrap.servers": servers, **dict(s.split("=", 1) for s in settings)})
while True:
    producer.produce(topic, b"tick")
    producer.poll(0)
    time.sleep(0.1)
