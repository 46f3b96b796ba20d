"""Copies numbers from one topic to another, each in a transaction with its offset.

For each line of standard input it prints "copied" after two more commits. At the end of the input it checks the copy.
"""
import select
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic


def retry(call):
    while True:
        try:
            return call()
        except KafkaException as e:
            if not e.args[0].retriable():
                raise


def receive(consumer: Consumer):
    while True:
        message = consumer.poll()
        if not message.error():
            return message


def copy(message, consumer: Consumer, producer: Producer) -> None:
    offsets = [TopicPartition(message.topic(), 0, message.offset() + 1)]
    while True:
        try:
            producer.begin_transaction()
            producer.produce("copies", message.value())
            retry(lambda: producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata()))
            return retry(producer.commit_transaction)
        except KafkaException as e:
            if not e.args[0].txn_requires_abort():
                raise
            retry(producer.abort_transaction)


def main(servers: str) -> None:
    broker = {"bootstrap.servers": servers, "linger.ms": 0}
    admin = AdminClient(broker)
    for created in admin.create_topics([NewTopic("numbers", 1), NewTopic("copies", 1)]).values():
        created.result()
    reading = {"bootstrap.servers": servers, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    source = Producer({**broker, "enable.idempotence": True})
    producer = Producer({**broker, "transactional.id": "copier"})
    consumer = Consumer({**reading, "group.id": "copier"})
    consumer.subscribe(["numbers"])
    retry(producer.init_transactions)

    sent, report_at = 0, 0
    while True:
        source.produce("numbers", str(sent))
        sent += 1
        copy(receive(consumer), consumer, producer)
        if sent == report_at:
            print("copied", flush=True)
        if select.select([sys.stdin], [], [], 0.01)[0]:
            if not sys.stdin.readline():
                break
            report_at = sent + 2

    consumer.close()
    source.produce("copies", "end")
    source.flush()
    checker = Consumer({**reading, "group.id": "copier"})
    committed = checker.committed([TopicPartition("numbers", 0)])[0].offset
    checker.assign([TopicPartition("copies", 0, OFFSET_BEGINNING)])
    copies = [int(value) for value in iter(lambda: receive(checker).value(), b"end")]
    print("each number once:", copies == list(range(sent)), "all committed:", committed == sent)


main(sys.argv[1])
