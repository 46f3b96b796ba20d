"""Writes numbers to every partition of "orders" and "clicks", and reads them in two groups: BOOTSTRAP CA_FILE TOKEN.

It prints "WHO TOPIC PARTITION OFFSET VALUE" for each record, where WHO is "acknowledged" or a group. At the end of its
input it stops producing and prints "flushed". First it checks that a refused transaction leaves its producer usable.
"""
import os
import select
import sys
import threading
from collections import Counter

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

TOPICS = ["orders", "clicks"]
MAX_UNACKNOWLEDGED = 20

Config = dict[str, object]


def say(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def report(who: str, m: Message) -> None:
    say(f"{who} {m.topic()} {m.partition()} {m.offset()} {m.value().decode()}")


def refuse_transaction(common: Config) -> None:
    producer = Producer({**common, "transactional.id": "refused"})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("orders", "refused")
    try:
        producer.commit_transaction()
        sys.exit("a transaction wrote to a spread topic")
    except KafkaException as e:
        if not e.args[0].txn_requires_abort():
            raise
    producer.abort_transaction()
    producer.begin_transaction()
    producer.produce("plain", "accepted")
    producer.commit_transaction()


def consume(common: Config, protocol: str) -> None:
    consumer = Consumer({
        **common, "group.id": protocol, "group.protocol": protocol,
        "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200,
    })
    consumer.subscribe(TOPICS)
    while True:
        message = consumer.poll()
        if message.error():
            print(protocol, message.error(), file=sys.stderr)
        else:
            report(protocol, message)


def produce(common: Config) -> None:
    producer = Producer({**common, "enable.idempotence": True})
    sent: Counter[tuple[str, int]] = Counter()
    acknowledged: Counter[tuple[str, int]] = Counter()
    partitions: Counter[str] = Counter()

    def delivered(error: KafkaError | None, m: Message) -> None:
        if error:
            say(f"failed: {error}")
        acknowledged[m.topic(), m.partition()] += 1
        report("acknowledged", m)

    def learn_partitions() -> None:
        while True:
            for topic in TOPICS:
                try:
                    known = producer.list_topics(topic, timeout=5).topics[topic].partitions
                    partitions[topic] = max(partitions[topic], len(known))
                except KafkaException as e:
                    print(e, file=sys.stderr)
            threading.Event().wait(0.5)

    threading.Thread(target=learn_partitions, daemon=True).start()
    while not select.select([sys.stdin], [], [], 0.05)[0]:
        producer.poll(0)
        for topic in TOPICS:
            for p in range(partitions[topic]):
                if sent[topic, p] - acknowledged[topic, p] < MAX_UNACKNOWLEDGED:
                    producer.produce(topic, str(sent[topic, p]), partition=p, on_delivery=delivered)
                    sent[topic, p] += 1
    producer.flush()
    say("flushed")


def main(bootstrap: str, ca_file: str, token: str) -> None:
    common: Config = {
        "bootstrap.servers": bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": ca_file,
        "sasl.mechanism": "PLAIN", "sasl.username": "anybody", "sasl.password": token,
        "topic.metadata.refresh.interval.ms": 1000, "metadata.max.age.ms": 900000,
    }
    refuse_transaction(common)
    for protocol in ["classic", "consumer"]:
        threading.Thread(target=consume, args=(common, protocol), daemon=True).start()
    produce(common)
    threading.Event().wait()


main(*sys.argv[1:])
