"""An RQ application. Its argument is `worker` or `producer`."""

import sys

from producer import URL, produce, report
from redis import Redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import Queue, Worker

connection = Redis.from_url(f"{URL}/2", retry=Retry(ConstantBackoff(0.5), 60))
queue = Queue(connection=connection)
if sys.argv[1] == "worker":
    Worker([queue], connection=connection).work(logging_level="WARNING")
else:
    # The worker forks and connects for each job, so jobs are expensive.
    produce(lambda number: queue.enqueue(report, f"ran {number}"), lambda: queue.count, 0.2)
