"""A consumer in a zone: zone.py SETTINGS TOPIC PARTITIONS MESSAGES ZONE

SETTINGS is the text of a properties file. Reads the messages, then prints `broker ID BYTES` with the bytes received from each broker.
"""

import json
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, TopicPartition

text, topic, partitions, messages, zone = sys.argv[1:]
settings = dict(line.split("=", 1) for line in text.splitlines() if not line.startswith("#"))
statistics: list[str] = []
own = {"group.id": zone, "client.rack": zone, "enable.auto.commit": False, "statistics.interval.ms": 200}
consumer = Consumer({**settings, **own, "stats_cb": statistics.append})
consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(int(partitions))])
deadline = time.monotonic() + 60
left = int(messages)
while left > 0:
    if time.monotonic() > deadline:
        sys.exit(f"{left} messages are missing")
    for message in consumer.consume(500, 0.2):
        if message.error():
            raise KafkaException(message.error())
        left -= 1
# The first report may be from before the last message.
statistics.clear()
while len(statistics) < 2:
    consumer.poll(0.2)
for broker in json.loads(statistics[-1])["brokers"].values():
    print("broker", broker["nodeid"], broker["rxbytes"])
consumer.close()
