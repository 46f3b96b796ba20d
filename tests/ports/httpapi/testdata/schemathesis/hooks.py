"""Keeps real topics, groups, receipts and dead letters in place while Schemathesis calls the HTTP API."""

import os
import time
from typing import Any
from urllib.parse import quote

import requests
import schemathesis
from schemathesis import Case, HookContext, Response

# These can spoil the data for the operations that follow.
CHANGING = {"update-topic", "add-partitions", "purge-topic", "purge-partition", "update-group", "reset-group"}
CHANGING |= {"redrive", "retry-now", "dead-letter-now"}
DELETING = {"delete-topic", "delete-group", "delete-kafka-group", "delete-kafka-offsets"}
SETTLING = {"acknowledge", "fail", "extend"}
# The body field with which an operation sets a partition count.
WIDENING = {"create-topic": "partitions", "add-partitions": "count"}
MAX_PARTITIONS = 16
# A longer query value could take the URL beyond the 64 KiB that the document allows.
MAX_QUERY_BYTES = 18_000
MAX_WAIT_MS = 30_000
MAX_MEASUREMENT_MS = 300_000
PATIENCE_S = 60

MESSAGES = [
    {"key": "order-7", "value": {"total": 42}, "tag": "created", "id": "a", "produced_at": "2026-01-31T12:00:00Z"},
    {"key_base64": "/wA=", "value_base64": "/wE=", "headers": [["h", None], {"name": "b", "value_base64": "/w=="}]},
    {"empty_key": True, "value": None},
    {"key": "order-7", "value": "later", "delay_ms": 3_600_000},
]


class Broker:
    """The broker's data, as far as the tests rely on it."""

    def __init__(self) -> None:
        self.session = requests.Session()
        self.session.trust_env = False
        self.session.headers["Authorization"] = "Bearer " + os.environ["API_TOKEN"]
        # The operation that last changed the data, or None while it is intact.
        self.changed_by: str | None = "start"
        # The real receipts in the current request.
        self.receipts: list[str] = []

    def send(self, method: str, path: str, body: object = None) -> requests.Response:
        return self.session.request(method, os.environ["API_URL"] + path, json=body, timeout=PATIENCE_S)

    def must(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        response = self.send(method, path, body)
        assert response.status_code == 200, f"{method} {path}: {response.text}"
        return response.json()

    def seed(self) -> None:
        for topic in ("orders", "compacted", "$dlq.billing"):
            self.send("DELETE", f"/topics/{topic}")
        settings = {"index": True, "retention_ms": 86_400_000, "kafka": {"flush.ms": "5"}}
        self.must("PUT", "/topics/orders", {"partitions": 2, "settings": settings})
        self.must("PUT", "/topics/compacted", {"partitions": 1, "settings": {"compact": True}})
        self.must("PUT", "/topics/orders/groups/billing", {"settings": {"shared": True, "retry": [60_000]}})
        self.must("PUT", "/topics/orders/groups/workers", {"settings": {"tags": ["created"], "ordered": True}})
        self.must("POST", "/topics/compacted/messages", {"messages": MESSAGES[:2]})
        self.must("POST", "/topics/orders/messages", {"messages": MESSAGES, "partition": 0})
        self.must("POST", "/topics/orders/kafka-groups/billing/reset", {"to": "earliest", "create": True})
        for then in ("dead-letter", "dead-letter", "retry"):
            body = {"receipts": self.receive(), "error": "card declined"}
            self.must("POST", f"/topics/orders/groups/billing/nack?then={then}", body)
        deadline = time.monotonic() + PATIENCE_S
        while self.must("GET", "/dead-letters/billing")["open"] < 2:
            assert time.monotonic() < deadline, "the dead letters did not arrive"
            time.sleep(0.01)
        self.changed_by = None

    def receive(self) -> list[str]:
        deadline = time.monotonic() + PATIENCE_S
        while True:
            # The first request after a deletion can meet the member of the deleted group.
            response = self.send("POST", "/topics/orders/groups/billing/receive")
            assert response.status_code < 500 and time.monotonic() < deadline, f"receive: {response.text}"
            if messages := response.json().get("messages"):
                return [message["receipt"] for message in messages]

    def publish(self) -> None:
        self.must("POST", "/topics/orders/messages", {"messages": MESSAGES[:1]})


broker = Broker()


def operation_of(case: Case) -> str:
    return case.operation.definition.raw["operationId"]


def shorten(query: dict[str, Any], name: str, short_ms: int, max_ms: int) -> None:
    """Shortens a valid wait, which would only use up the test's time."""
    wait = str(query.get(name))
    if wait.isascii() and wait.isdigit() and short_ms < int(wait) <= max_ms:
        query[name] = short_ms


@schemathesis.hook
def before_call(_context: HookContext, case: Case, _kwargs: dict[str, Any]) -> None:
    operation = operation_of(case)
    # An operation sees its own changes, so that they add up.
    if broker.changed_by not in (None, operation) or broker.changed_by in DELETING:
        broker.seed()
    for name, value in (case.query or {}).items():
        if isinstance(value, str) and len(quote(value, safe="", errors="replace")) > MAX_QUERY_BYTES:
            case.query[name] = value[: MAX_QUERY_BYTES // 12]  # an encoded character takes up to 12 bytes
    if operation == "cancel":  # the document's example names this id
        reminder = {"id": "welcome-7", "value": "hello", "delay_ms": 3_600_000}
        broker.must("POST", "/topics/orders/messages?dedup_ms=60000", {"messages": [reminder]})
    if operation == "receive":
        broker.publish()
        case.query.setdefault("wait_ms", MAX_WAIT_MS)
        shorten(case.query, "wait_ms", 100, MAX_WAIT_MS)
    if operation == "get-latency":
        shorten(case.query or {}, "duration_ms", 1000, MAX_MEASUREMENT_MS)
    receipts = case.body.get("receipts") if isinstance(case.body, dict) else None
    # A list of one receipt gets a real one. Longer lists stay unknown to the broker.
    if operation in SETTLING and isinstance(receipts, list) and len(receipts) == 1:
        broker.publish()
        broker.receipts = broker.receive()
        case.body = {**case.body, "receipts": broker.receipts}


@schemathesis.hook
def after_call(_context: HookContext, case: Case, response: Response) -> None:
    operation = operation_of(case)
    with open(os.environ["API_CALLS"], "a") as calls:
        print(operation, response.status_code, file=calls)
    if broker.receipts:  # the request may have left them unused
        broker.send("POST", "/topics/orders/groups/billing/ack", {"receipts": broker.receipts})
        broker.receipts = []
    if response.status_code != 200:
        return
    partitions = case.body.get(WIDENING[operation]) if operation in WIDENING and isinstance(case.body, dict) else None
    if partitions and partitions > MAX_PARTITIONS:
        # On a busy machine, later requests that visit tens of thousands of partitions could time out.
        broker.must("DELETE", "/".join(case.formatted_path.split("/")[:3]))
        broker.changed_by = "delete-topic"
    elif operation in CHANGING | DELETING:
        broker.changed_by = operation
    elif operation == "receive":  # a member that holds messages stays, and their number is limited
        receipts = [message["receipt"] for message in response.json()["messages"]]
        broker.send("POST", case.formatted_path.removesuffix("receive") + "ack", {"receipts": receipts})
