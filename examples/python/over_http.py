# Uses eraft over HTTP. Start `eraft cluster`, then run:
#   pip install requests && python3 over_http.py
import os
import uuid

import requests

ENDPOINTS = os.environ.get("ERAFT_ENDPOINTS", "127.0.0.1:2460,127.0.0.1:2461,127.0.0.1:2462").split(",")
session = requests.Session()


def call(method, path, **options):
    """Sends the request to each node in turn, until one can serve it."""
    for endpoint in ENDPOINTS:
        try:
            response = session.request(method, f"http://{endpoint}/v1/{path}", timeout=10, **options)
        except requests.RequestException as error:
            failure = error
            continue
        if response.ok:
            return response.json()
        failure = RuntimeError(response.text)
        if not response.json()["retryable"]:
            break
    raise failure


def once():
    """Returns the header with which a write is applied only once, however often `call` sends it."""
    return {"Idempotency-Key": str(uuid.uuid4())}


for fruit in ["apple", "pear", "plum"]:
    call("PUT", f"kv/stock/{fruit}", params={"ttlMs": 3_600_000}, data="10", headers=once())

# Sell three apples under a lock. The condition fails if this process has lost the lock.
lock = call("POST", "lock/acquire", params={"key": "till"})
try:
    sale = {"when": [{"key": "till", "revision": lock["token"]}], "ops": [{"increment": "stock/apple", "by": -3}]}
    print("apples left:", call("POST", "transact", json=sale, headers=once())["results"][0]["value"])
finally:
    call("POST", "lock/release", params={"key": "till", "id": lock["id"]})

query = {"prefix": "stock/", "limit": 2}
while True:
    page = call("GET", "scan/page", params=query)
    for entry in page["entries"]:
        print(entry["key"], entry["value"])
    if page["cursor"] is None:
        break
    query["cursor"] = page["cursor"]
