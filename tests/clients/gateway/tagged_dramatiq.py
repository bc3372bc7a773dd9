"""Dramatiq with a hash tag: a producer and a worker. See frameworks.rs."""

import os
import queue

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from producer import URL

NAMESPACE = "dramatiq" if "WITHOUT_TAGS" in os.environ else "{dramatiq}"
broker = RedisBroker(url=URL, namespace=NAMESPACE)
dramatiq.set_broker(broker)
finished = queue.Queue()


@dramatiq.actor
def job(number):
    finished.put(number)


for number in range(10):
    job.send_with_options(args=(number,), delay=1 if number % 2 else None)

# A worker takes a job and dies. The broker's maintenance, which normally runs in one of a thousand
# calls, must requeue that job. It calls KEYS in a script.
dead = RedisBroker(url=URL, namespace=NAMESPACE)
next(dead.consume("default", prefetch=1))
broker.client.zadd(f"{NAMESPACE}:__heartbeats__", {dead.broker_id: 1})
broker.maintenance_chance = 1_000_000
job.send(10)
assert broker.client.zscore(f"{NAMESPACE}:__heartbeats__", dead.broker_id) is None
broker.maintenance_chance = 0

worker = dramatiq.Worker(broker, worker_threads=2, worker_timeout=100)
worker.start()
numbers = sorted(finished.get(timeout=120) for _ in range(11))
assert numbers == list(range(11)), numbers
broker.join("default", timeout=120_000)
worker.stop()
print("passed")
