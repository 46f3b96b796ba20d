"""The history test's driver for librdkafka. docs/internals/testing.md describes its line protocol.

Arguments: produce or consume, and NAME=VALUE options.
"""

import functools
import itertools
import os
import queue
import sys
import threading
from typing import Optional

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

options: dict[str, str] = dict(arg.split("=", 1) for arg in sys.argv[2:])
commands: "queue.Queue[list[str]]" = queue.Queue()
stopped = threading.Event()

# Shorter pauses and timeouts than the defaults, so that the client reacts within a fault.
COMMON = {
    "bootstrap.servers": options["server"],
    "reconnect.backoff.max.ms": 400,
    "topic.metadata.refresh.interval.ms": 1000,
    "security.protocol": ("sasl_" if options.get("token") else "") + ("ssl" if options.get("ca") else "plaintext"),
}
if options.get("ca"):
    COMMON["ssl.ca.location"] = options["ca"]
if options.get("token"):
    COMMON |= {"sasl.mechanism": "PLAIN", "sasl.username": options["user"], "sasl.password": options["token"]}


def say(*fields: object) -> None:
    print(*fields, flush=True)


def field(data: Optional[bytes]) -> str:
    return "?".join(data.decode(errors="replace").split()) if data else "-"


def read_commands() -> None:
    for line in sys.stdin:
        if line == "stop\n":
            stopped.set()
        else:
            commands.put(line.split())
    os._exit(1)


def report(name: str, error: Optional[KafkaError], message: Optional[Message]) -> None:
    if error is not None:
        say("refused" if error.code() == KafkaError.MSG_SIZE_TOO_LARGE else "failed", name, error.str())
    elif message is not None:
        offset = message.offset()
        say("ok", name, message.partition(), 0 if offset is None or offset < 0 else offset + 1)


def produce() -> None:
    producer = Producer({
        **COMMON,
        "enable.idempotence": options["idempotent"] != "false",
        "compression.type": options["compression"],
        "message.timeout.ms": 600_000,
        "socket.timeout.ms": 2000,
    })
    say("ready")
    while True:
        producer.poll(0)
        try:
            _, name, key, header, delay, _, value = commands.get(timeout=0.02)
        except queue.Empty:
            continue
        try:
            producer.produce(
                options["topic"],
                value,
                None if key == "-" else key,
                headers=[h for h in [("h", header), ("mortarmq-delay-ms", delay)] if h[1] not in ("-", "0")],
                on_delivery=functools.partial(report, name),
            )
        except KafkaException as error:
            report(name, error.args[0], None)


def consume() -> None:
    consumer = Consumer({
        **COMMON,
        "group.id": options["group"],
        "partition.assignment.strategy": options["assignor"],
        "auto.offset.reset": "earliest",
        "session.timeout.ms": 3000,
        "heartbeat.interval.ms": 300,
        "max.poll.interval.ms": 10_000,
        # The library commits in the background what the loop below has marked as finished.
        "enable.auto.offset.store": False,
        "auto.commit.interval.ms": 200,
    })
    consumer.subscribe([options["topic"]])
    say("ready")
    tokens = itertools.count()
    while not stopped.is_set():
        m = consumer.poll(0.1)
        if m is None:
            continue
        if m.error():
            print(m.error(), file=sys.stderr, flush=True)
            continue
        header = dict(m.headers() or []).get("h")
        say("job", next(tokens), m.partition(), m.offset() + 1, 0, field(m.key()), field(header), field(m.value()))
        commands.get()
        try:
            consumer.store_offsets(m)
        except KafkaException as error:  # the partition has moved, and its next owner gets the message again
            print(error, file=sys.stderr, flush=True)
    consumer.close()


threading.Thread(target=read_commands, daemon=True).start()
{"produce": produce, "consume": consume}[sys.argv[1]]()
os._exit(0)
