"""The benchmark behind tests/bench/acls."""

import argparse
import statistics
import time
from typing import Any

from confluent_kafka import Producer
from secured import secured_hcube

TOPIC = "orders.2500.eu"


def rate(settings: dict[str, Any], batch: int, seconds: float) -> float:
    errors: list[object] = []
    reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
    producer = Producer({**settings, **reports, "batch.num.messages": batch, "linger.ms": 1})

    def publish(count: int) -> int:
        for _ in range(count):
            producer.produce(TOPIC, bytes(100), partition=0)
        if producer.flush(60) or errors:
            raise RuntimeError(f"messages were not stored: {errors[:1]}")
        return count

    publish(1)
    start = time.monotonic()
    total = 0
    while time.monotonic() - start < seconds:
        total += publish(min(5000 * batch, 50_000))
    return total / (time.monotonic() - start)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/acls")
    for name, default in {"peers": 3, "acls": 5000, "batch": 1, "seconds": 3, "rounds": 9}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    if min(vars(options).values()) < 1 or options.acls < 2:
        parser.error("all numbers must be above 0, and --acls above 1")
    others = [("TOPIC", f"orders.{number}.", "PREFIXED", "User:app", "WRITE", "ALLOW") for number in range(options.acls)]
    acls = [("TOPIC", TOPIC, "LITERAL", "User:app", "WRITE", "ALLOW"), *others]
    ratios = []
    with secured_hcube(options.peers) as cube:
        cube.cluster.create(TOPIC, 1)
        cube.add_user("app", "secret")
        for number in range(options.rounds):
            rates = {}
            for count in sorted([1, options.acls], reverse=bool(number % 2)):
                cube.set_acls(set(acls[:count]))
                time.sleep(0.5)
                rates[count] = rate(cube.user("app", "secret"), options.batch, options.seconds)
            print(f"messages a second: {rates[1]:,.0f} with one ACL, {rates[options.acls]:,.0f} with {options.acls:,}")
            ratios.append(rates[options.acls] / rates[1])
    print(f"{statistics.median(ratios):.1%} of the rate remain ({min(ratios):.1%} to {max(ratios):.1%})")


if __name__ == "__main__":
    main()
