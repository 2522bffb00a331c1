"""Runs jobs with Celery or RQ, and prints their results as JSON. Usage: python_queues.py celery|rq URL"""

import json
import operator
import sys


def run_celery(url):
    from celery import Celery, chord
    from celery.contrib.testing.worker import start_worker

    app = Celery(broker=f"{url}/1", backend=f"{url}/2")

    @app.task(acks_late=True)
    def square(number):
        return number * number

    @app.task
    def total(numbers):
        return sum(numbers)

    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        return chord(square.s(number) for number in range(10))(total.s()).get(timeout=60)


def run_rq(url):
    from redis import Redis
    from rq import Queue, Worker

    connection = Redis.from_url(url)
    queue = Queue(connection=connection)
    first = queue.enqueue(operator.mul, 6, 7)
    dependent = queue.enqueue(operator.add, 1, 2, depends_on=first)
    failing = queue.enqueue(operator.truediv, 1, 0)
    Worker([queue], connection=connection).work(max_jobs=3, logging_level="CRITICAL")
    return [first.return_value(), dependent.return_value(), failing.id in queue.failed_job_registry]


library, url = sys.argv[1:]
print(json.dumps({"celery": run_celery, "rq": run_rq}[library](url)), file=sys.__stdout__)
