# Uses eraft through its Redis listener. Start `eraft cluster --redis-port-base 6379`, then run:
#   pip install redis && python3 over_redis.py
import os

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

# Retries are off, because a command that is sent again could be applied twice.
url = os.environ.get("REDIS_URL", "redis://127.0.0.1:6379")
client = redis.Redis.from_url(url, decode_responses=True, socket_timeout=10, retry=Retry(NoBackoff(), 0))

for fruit in ["apple", "pear", "plum"]:
    client.set(f"stock/{fruit}", 10, ex=3600)


def sell_three_apples(pipeline):
    if int(pipeline.get("stock/apple")) < 3:
        raise RuntimeError("sold out")
    pipeline.multi()
    pipeline.decrby("stock/apple", 3)


# The function runs again if another client changes the watched key.
print("apples left:", client.transaction(sell_three_apples, "stock/apple")[0])

for key in sorted(client.scan_iter("stock/*")):
    print(key, client.get(key))
