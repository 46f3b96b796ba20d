"""movingclients.py LIBRARY NAME runs a producer, a consumer and a share consumer; see moves_clients_interop_test.go.

The producer and the consumer call LIBRARY, a file of librdkafka, directly, because the bindings of its older versions
do not run on current versions of Python. The share consumer uses the installed binding.
"""

import ctypes
import functools
import itertools
import os
import sys
import threading
from collections.abc import Callable
from ctypes import POINTER, c_char_p, c_int, c_int32, c_size_t, c_void_p
from typing import Any

from confluent_kafka import KafkaException, ShareConsumer

LIBRARY, NAME = sys.argv[1:]
PRODUCER, CONSUMER = 0, 1
ANY_PARTITION = -1
COPY_PAYLOAD = 2
FATAL_ERROR = -150

librdkafka = ctypes.CDLL(LIBRARY)
numbers = itertools.count()


class Message(ctypes.Structure):
    """The first fields of rd_kafka_message_t."""

    _fields_ = [("err", c_int), ("topic", c_void_p), ("partition", c_int32), ("payload", c_void_p), ("len", c_size_t)]


def call(name: str, *arguments: object, result: Any = c_int) -> Any:
    function = librdkafka["rd_kafka_" + name]
    function.restype = result
    return function(*arguments)


def create(name: str, *arguments: object) -> c_void_p:
    handle = c_void_p(call(name, *arguments, result=c_void_p))
    if not handle:
        raise RuntimeError(f"{name} has failed")
    return handle


def require(name: str, *arguments: object) -> None:
    if code := call(name, *arguments):
        raise RuntimeError(f"{name} has returned {code}")


def configure(settings: dict[str, str]) -> c_void_p:
    config = create("conf_new")
    for name, value in settings.items():
        require("conf_set", config, name.encode(), value.encode(), None, c_size_t(0))
    return config


def report(*words: object) -> None:
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def report_message(role: str, message: Message) -> None:
    if message.err == 0:
        report(role, ctypes.string_at(message.payload, message.len).decode())
    elif role == "producer" or message.err == FATAL_ERROR:
        report("failed", role, call("err2str", message.err, result=c_char_p))
    else:
        print(role, call("err2str", message.err, result=c_char_p), file=sys.stderr)


@ctypes.CFUNCTYPE(None, c_void_p, POINTER(Message), c_void_p)
def on_delivery(_producer: int, message: Any, _opaque: int) -> None:
    report_message("producer", message.contents)


def produce(servers: str, topic: str, _: str, stop: threading.Event) -> None:
    config = configure({"bootstrap.servers": servers, "enable.idempotence": "true"})
    call("conf_set_dr_msg_cb", config, on_delivery)
    producer = create("new", PRODUCER, config, None, c_size_t(0))
    handle = create("topic_new", producer, topic.encode(), None)
    while not stop.wait(0.1):
        value = f"{NAME}-{next(numbers)}".encode()
        size = c_size_t(len(value))
        require("produce", handle, ANY_PARTITION, COPY_PAYLOAD, value, size, value, size, None)
        call("poll", producer, 0)
    require("flush", producer, -1)
    call("topic_destroy", handle)
    call("destroy", producer)


def consume(role: str, servers: str, topic: str, group: str, stop: threading.Event) -> None:
    offsets = {"auto.offset.reset": "earliest", "auto.commit.interval.ms": "500"}
    config = configure({"bootstrap.servers": servers, "group.id": group, **offsets})
    consumer = create("new", CONSUMER, config, None, c_size_t(0))
    require("poll_set_consumer", consumer)
    topics = create("topic_partition_list_new", 1)
    call("topic_partition_list_add", topics, topic.encode(), 0 if role == "reader" else ANY_PARTITION)
    require("assign" if role == "reader" else "subscribe", consumer, topics)
    while not stop.is_set():
        if message := call("consumer_poll", consumer, 200, result=POINTER(Message)):
            report_message(role, message.contents)
            call("message_destroy", message)
    require("consumer_close", consumer)
    call("destroy", consumer)


def work(servers: str, topic: str, group: str, stop: threading.Event) -> None:
    consumer = ShareConsumer({"bootstrap.servers": servers, "group.id": group})
    consumer.subscribe([topic])
    while not stop.is_set():
        for message in consumer.poll(0.2):
            if message.error():
                raise KafkaException(message.error())
            report("worker", (message.value() or b"").decode())
    consumer.close()


ROLES: dict[str, Callable[[str, str, str, threading.Event], None]] = {
    "producer": produce,
    "consumer": functools.partial(consume, "consumer"),
    "reader": functools.partial(consume, "reader"),
    "worker": work,
}


def run(role: str, servers: str, topic: str, group: str, stop: threading.Event) -> None:
    try:
        ROLES[role](servers, topic, group, stop)
    except (KafkaException, RuntimeError) as error:
        report("failed", role, repr(error))
    report("stopped", role)


def main() -> None:
    loaded = "librdkafka-" + call("version_str", result=c_char_p).decode()
    if NAME not in ("librdkafka", loaded):
        sys.exit(f"{loaded} was loaded instead of {NAME}")
    stops: dict[str, threading.Event] = {}
    for line in sys.stdin:
        verb, role, *arguments = line.split()
        if verb == "start":
            stops[role] = threading.Event()
            threading.Thread(target=run, args=(role, *arguments, stops[role]), daemon=True).start()
        else:
            stops[role].set()


main()
