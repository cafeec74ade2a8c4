"""Prints each message of the topics as a line of JSON, with the partition that Java's client would choose."""

import json
import sys
import time
from contextlib import closing

from kafka import KafkaConsumer, TopicPartition
from kafka.errors import KafkaError
from kafka.partitioner import murmur2

brokers, partitions, more, *topics = sys.argv[1:]
offsets = {TopicPartition(topic, number): 0 for topic in topics for number in range(int(partitions))}


def read(consumer):
    consumer.assign(list(offsets))
    for partition, offset in offsets.items():
        consumer.seek(partition, offset)
    for message in consumer:
        line = {
            "topic": message.topic,
            "partition": message.partition,
            "java_partition": message.key and (murmur2(message.key) & 0x7FFFFFFF) % int(partitions),
            "key": message.key and message.key.decode(),
            "value": message.value and json.loads(message.value),
        }
        print(json.dumps(line), flush=True)
        offsets[TopicPartition(message.topic, message.partition)] = message.offset + 1


# The client cannot negotiate a version with the mock cluster, and fails if a partition's leader is down.
settings = {"api_version": (2, 1), "fetch_max_wait_ms": 100, "reconnect_backoff_max_ms": 500} | json.loads(more)
while True:
    try:
        with closing(KafkaConsumer(bootstrap_servers=brokers.split(","), **settings)) as consumer:
            read(consumer)
    except KafkaError as error:
        print(repr(error), file=sys.stderr, flush=True)
        time.sleep(0.2)
