"""Drives Apache's Python client. The Go package rocketclients describes the lines."""

import os
import sys
import threading
import time
from typing import Optional

from rocketmq import (
    ClientConfiguration,
    ConsumeResult,
    Credentials,
    FilterExpression,
    Message,
    MessageListener,
    Producer,
    PushConsumer,
    SimpleConsumer,
    TransactionChecker,
    TransactionResolution,
)

NONE = "-"


def say(*fields: object) -> None:
    """Writes a line in one call, so that the lines of threads do not mix."""
    os.write(1, (" ".join(str(f or NONE) for f in fields) + "\n").encode())


class Checker(TransactionChecker):
    def check(self, message: Message) -> TransactionResolution:
        say("checked", message.body.decode())
        return TransactionResolution.COMMIT


class Handler(MessageListener):
    def __init__(self, group: str, faulty: bool) -> None:
        self.group, self.faulty = group, faulty

    def consume(self, m: Message) -> ConsumeResult:
        body = m.body.decode()
        say("got", self.group, body, m.message_id, m.delivery_attempt, m.tag, ",".join(m.keys), m.message_group,
            m.properties.get("p"), m.born_host)
        fails = self.faulty and body.startswith("fail") and m.delivery_attempt <= int(body[4])
        return ConsumeResult.FAILURE if fails else ConsumeResult.SUCCESS

    def poll(self, consumer: SimpleConsumer) -> None:
        while True:
            try:
                for m in consumer.receive(16, 30) or []:
                    if self.consume(m) == ConsumeResult.SUCCESS:
                        consumer.ack(m)
                    else:
                        consumer.change_invisible_duration(m, 1)
            except Exception as e:
                print(e, file=sys.stderr)
                time.sleep(0.2)


class Client:
    def __init__(self, endpoints: str, token: str) -> None:
        self.configuration = ClientConfiguration(endpoints, Credentials(token, "unused") if token else Credentials())

    def run(self, command: str, *fields: str) -> Optional[str]:
        if command == "send":
            return self.send(*fields)
        if command == "producer":
            self.producer = Producer(self.configuration, fields, checker=Checker())
            self.producer.startup()
            return None
        topic, group, expression, behavior = fields
        handler, subscription = Handler(group, behavior == "faulty"), {topic: FilterExpression(expression)}
        if command == "push":
            PushConsumer(self.configuration, group, handler, subscription).startup()
        else:
            consumer = SimpleConsumer(self.configuration, group, subscription)
            consumer.startup()
            threading.Thread(target=handler.poll, args=(consumer,)).start()
        return None

    def send(self, topic: str, body: str, tag: str, key: str, group: str, due_ms: str, decision: str) -> str:
        m = Message()  # mypy overlooks its setters, because they do not follow their getters
        m.topic, m.body = topic, body.encode()  # type: ignore[misc]
        m.add_property("p", body)
        if tag != NONE:
            m.tag = tag  # type: ignore[misc]
        if key != NONE:
            m.keys = key  # type: ignore[misc]
        if group != NONE:
            m.message_group = group  # type: ignore[misc]
        if due_ms != NONE:
            m.delivery_timestamp = int(due_ms) // 1000  # type: ignore[misc]
        if decision == NONE:
            return str(self.producer.send(m).message_id)
        transaction = self.producer.begin_transaction()
        receipt = self.producer.send(m, transaction)
        if decision == "commit":
            transaction.commit()
        elif decision == "rollback":
            transaction.rollback()
        return str(receipt.message_id)


def main() -> None:
    client = Client(sys.argv[1], sys.argv[2])
    for line in sys.stdin:
        try:
            say("ok", client.run(*line.split()))
        except Exception as e:
            say("error", " ".join(repr(e).split()))
    os._exit(0)


if __name__ == "__main__":
    main()
