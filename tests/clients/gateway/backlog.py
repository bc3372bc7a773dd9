"""A queue fills up without a worker, beside a full cache of hashes in its database. A new worker must then
start, and run every accepted job. The argument is `celery` or `rq`."""

import os
import sys
import time

import rq
from celery import Celery
from celery.contrib.testing.worker import start_worker
from producer import URL
from redis import Redis

PAYLOAD = "p" * 20_000
connection = Redis.from_url(URL)
app = Celery(broker=URL)
queue = rq.Queue(connection=connection)
ran = set()


@app.task(name="run", ignore_result=True)
def run(number, _payload):
    ran.add(number)


class Worker(rq.SimpleWorker):
    def handle_job_success(self, job, *args, **kwargs):
        ran.add(job.args[0][0])
        super().handle_job_success(job, *args, **kwargs)


def fill_cache(prefix):
    for first in range(0, 12_000, 100):
        pipeline = connection.pipeline(transaction=False)
        for number in range(first, first + 100):
            pipeline.hset(f"{prefix}:{number}", "page", "x" * 4000)
        pipeline.execute()


def enqueue(number):
    if sys.argv[1] == "celery":
        run.delay(number, PAYLOAD)
    else:
        # RQ compresses its jobs.
        queue.enqueue(len, (number, os.urandom(len(PAYLOAD))), result_ttl=0)


def fill_queue():
    for number in range(10_000):
        try:
            enqueue(number)
        except Exception as error:
            assert "too many waiting jobs" in str(error), error
            return number
    raise AssertionError("the backlog has no bound")


def drain(count):
    if sys.argv[1] == "rq":
        Worker([queue], connection=connection).work(burst=True, logging_level="WARNING")
        return
    deadline = time.monotonic() + 300
    with start_worker(app, perform_ping_check=False):
        while len(ran) < count and time.monotonic() < deadline:
            time.sleep(0.1)


fill_cache("before")
accepted = fill_queue()
assert accepted > 300, accepted
fill_cache("after")
drain(accepted)
assert ran == set(range(accepted)), (len(ran), accepted)
print("passed")
