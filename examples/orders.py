"""A shop publishes orders, and workers bill them.

python3 orders.py shop      # publishes 20 orders
python3 orders.py worker    # start two, and stop one with Ctrl-C
"""

import json
import random
import signal
import sys
import time
from collections import Counter
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

HCUBE = "http://127.0.0.1:8000"


def send(method, path, headers=None, body=None):
    """Repeats a request until it succeeds, and returns the response."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json", **(headers or {})}
    while True:
        try:
            with urlopen(Request(HCUBE + path, data, headers, method=method)) as response:
                return json.load(response)
        except HTTPError as error:
            print("trying again:", json.load(error)["detail"])
        except OSError as error:
            print("trying again:", error)
        time.sleep(1)


def shop():
    """Publishes orders. Each has a sequence, so that repeated requests store it only once."""
    producer = send("POST", "/v1/publishers", body={})
    sequences = Counter()
    for customer in ["alice", "bob", "carol", "dave"]:
        # All orders of a customer go to the same partition, which keeps them in order.
        partition = send("GET", f"/v1/cluster/route/orders?key={quote(customer)}")["partition"]
        for item in ["book", "lamp", "map", "pen", "cup"]:
            headers = {
                "Hcube-Key": quote(customer),
                "Hcube-Partition": partition,
                "Hcube-Producer-Id": producer["producer_id"],
                "Hcube-Sequence": sequences[partition],
            }
            order = {"customer": customer, "item": item}
            send("POST", "/v1/topics/orders/messages", headers, order)
            sequences[partition] += 1
            print(customer, "has ordered a", item)


def worker():
    """Bills orders. All workers share them, as the consumer group `billing`."""
    outcome = {}
    while True:
        # Reports the outcome of the last order, and waits up to 20 seconds for the next one.
        pull = {"wait": 20_000, **outcome}
        pulled = send("POST", "/v1/topics/orders/groups/billing/pull", body=pull)
        outcome = {}
        for message in pulled["messages"]:
            try:
                bill(json.loads(message["value"]))
                outcome = {"done": [message["lease"]]}
            except Exception as error:  # noqa: BLE001 (each failure is retried)
                print("trying again later:", error)
                outcome = {"retry": [message["lease"]]}


def bill(order):
    """Sends a bill. In this example, one of ten fails."""
    time.sleep(0.1)
    if random.randrange(10) == 0:
        raise TimeoutError(f"the bank of {order['customer']} does not respond")
    print(order["customer"], "has paid for a", order["item"])


signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C ends the process at once.
shop() if sys.argv[1:] == ["shop"] else worker()
