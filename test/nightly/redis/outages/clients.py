"""The Python libraries of outages.test.ts. Usage: clients.py celery|rq|plain"""

import itertools
import os
import sys
import threading
import time

from redis import ResponseError, Sentinel
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from redis.sentinel import SentinelManagedConnection

NODES = [("127.0.0.1", int(port)) for port in os.environ["REDIS_PORTS"].split(",")]
SENTINEL_OPTIONS = {"socket_timeout": 1, "socket_connect_timeout": 1, "retry": None}


def report(line):
    os.write(1, f"{line}\n".encode())


def produce(add, queue_key):
    """Keeps the queue short, so that a slow worker's backlog does not count as part of an outage."""
    redis = connect()

    def loop():
        for job in itertools.count(1):
            try:
                if redis.llen(queue_key) < 2:
                    add(job)
                    report(f"added {job}")
            except Exception as error:
                report(f"{'refused' if isinstance(error, ResponseError) else 'error'} {error!r}")
            time.sleep(0.5)

    threading.Thread(target=loop, daemon=True).start()


class MasterConnection(SentinelManagedConnection):
    """Asks the sentinels before a retry. redis-py 8 would keep trying the node that has failed."""

    def send_packed_command(self, *args, **kwargs):
        self.connect()
        super().send_packed_command(*args, **kwargs)


def connect():
    retry = Retry(ConstantBackoff(0.5), -1)
    sentinel = Sentinel(NODES, sentinel_kwargs=SENTINEL_OPTIONS)
    return sentinel.master_for("mymaster", connection_class=MasterConnection, socket_timeout=30, retry=retry)


def run_plain():
    redis = connect()
    produce(lambda job: redis.lpush("redis-py", job), "redis-py")
    while True:
        if popped := redis.brpop("redis-py", 5):
            report(f"done {int(popped[1])}")


def run_rq():
    from rq import Queue, SimpleWorker

    queue = Queue(connection=connect())
    produce(lambda job: queue.enqueue("os.write", 1, f"done {job}\n".encode()), queue.key)
    # The default worker forks, which is not safe beside the producer's thread.
    SimpleWorker(["default"], connection=connect()).work(logging_level="WARNING")


def run_celery():
    from celery import Celery

    app = Celery(broker=";".join(f"sentinel://{host}:{port}" for host, port in NODES))
    app.conf.broker_connection_max_retries = None
    app.conf.broker_transport_options = {
        "master_name": "mymaster",
        "sentinel_kwargs": SENTINEL_OPTIONS,
        "socket_timeout": 30,
    }

    @app.task(acks_late=True)
    def work(job):
        report(f"done {job}")

    produce(work.delay, "celery")
    app.worker_main(["--quiet", "worker", "--pool=solo", "--concurrency=1"])


{"celery": run_celery, "rq": run_rq, "plain": run_plain}[sys.argv[1]]()
