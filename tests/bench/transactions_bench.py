"""The benchmark behind tests/bench/transactions, which describes the options."""

import argparse
import itertools
import json
from typing import Any

from background_bench import JVM
from clusters import HCUBE, TOOLS, Cluster, hcube, kafka, run


def measure(cluster: Cluster, topic: str, messages: int, partitions: int, seconds: float, old_protocol: bool) -> Any:
    cluster.create(topic, partitions)
    options = f"-servers {cluster.servers} -topic {topic} -messages {messages} -partitions {partitions} -duration {seconds}s"
    return json.loads(run([str(TOOLS / "bin/commits"), *options.split(), f"-old-protocol={old_protocol}"]))


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/transactions")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=3)
    parser.add_argument("--messages", type=int, nargs="+", default=[1, 100, 10_000])
    parser.add_argument("--partitions", type=int, nargs="+", default=[1, 16])
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--warm-up", type=float, default=42)
    parser.add_argument("--old-protocol", action="store_true")
    parser.add_argument("--systems", nargs="+", choices=["kafka", "hcube"], default=["kafka", "hcube"])
    options = parser.parse_args()
    if min(*options.messages, *options.partitions, options.seconds, options.warm_up) <= 0:
        parser.error("--messages, --partitions, --seconds and --warm-up must be above 0")
    cases = list(itertools.product(options.messages, options.partitions))
    print(f"{run([HCUBE, '--version']).strip()}, {next(TOOLS.glob('tools/kafka_*.jar')).stem}")
    print(f"nodes: {options.nodes}, protocol: {'before KIP-890' if options.old_protocol else 'KIP-890'}")
    print("system  messages  partitions  transactions  a second  p50 ms  p99 ms")
    for system in options.systems:
        warm_up = options.warm_up / len(cases) / (8 if system == "hcube" else 1)
        with hcube(options.nodes) if system == "hcube" else kafka(options.nodes, JVM) as cluster:
            for number, (messages, partitions) in enumerate(cases):
                measure(cluster, f"warm-up-{number}", messages, partitions, warm_up, options.old_protocol)
            for number, (messages, partitions) in enumerate(cases):
                figures = measure(cluster, f"measured-{number}", messages, partitions, options.seconds, options.old_protocol)
                text = "{transactions:12}  {per_second:8.1f}  {p50_ms:6.1f}  {p99_ms:6.1f}".format(**figures)
                print(f"{cluster.name:6}  {messages:8}  {partitions:10}  {text}")


if __name__ == "__main__":
    main()
