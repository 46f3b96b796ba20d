"""Takes a topic through its life with librdkafka's admin client and prints what it sees: admintour.py BOOTSTRAP TOPIC."""

import sys

from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

TIMEOUT = 60


def main(bootstrap: str, topic: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    print("brokers", len(admin.list_topics(timeout=TIMEOUT).brokers))
    for group in admin.list_groups(timeout=TIMEOUT):
        print("group", group.id)

    admin.create_topics([NewTopic(topic, 2, 3)])[topic].result()
    partition = admin.list_topics(topic, timeout=TIMEOUT).topics[topic].partitions[0]
    print("replicas", len(partition.replicas), "in sync", len(partition.isrs))

    resource = ConfigResource("topic", topic, set_config={"retention.ms": "60000"})
    admin.alter_configs([resource])[resource].result()
    print("retention", admin.describe_configs([resource])[resource].result()["retention.ms"].value)

    admin.delete_topics([topic])[topic].result()
    print("error", admin.list_topics(topic, timeout=TIMEOUT).topics[topic].error.code())


main(*sys.argv[1:])
