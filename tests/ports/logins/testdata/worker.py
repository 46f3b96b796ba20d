"""See interop_test.go. The argument is a broker's address."""

import sys
import time
from os import environ
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, Producer, ShareConsumer


def publish(producer: Producer) -> None:
    results: list[KafkaError | None] = []
    producer.produce("out", b"x", on_delivery=lambda error, _: results.append(error))
    producer.flush(60)
    if results != [None]:
        sys.exit(f"a publish failed: {results}")


def main(broker: str) -> None:
    config = {
        "bootstrap.servers": broker,
        "security.protocol": "SSL",
        "ssl.ca.location": environ["CA"],
        "ssl.certificate.location": environ["CERT"],
        "ssl.key.location": environ["KEY"],
    }
    publish(Producer(config))

    config["security.protocol"] = "SASL_SSL"
    user = {"sasl.username": "shop", "sasl.password": Path(environ["PASSWORD"]).read_text("utf-8")}
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
        publish(Producer(config | user | {"sasl.mechanism": mechanism}))

    config |= {
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": environ["ISSUER"] + "/token",
        "sasl.oauthbearer.client.id": "shop",
        "sasl.oauthbearer.client.secret": "any",
    }
    producer = Producer(config)
    consumer = ShareConsumer(config | {"group.id": "workers"})
    consumer.subscribe(["librdkafka"])
    while True:
        for message in consumer.poll(0.2):
            if message.error():
                raise KafkaException(message.error())
            print("got", (message.value() or b"").decode(), message.delivery_count(), flush=True)
            while not Path(environ["RELEASE"]).exists():
                publish(producer)
                time.sleep(0.1)


main(*sys.argv[1:])
