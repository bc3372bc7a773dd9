"""The output and the producer loop of the Python applications. See application.rs."""

import itertools
import os
import time

URL = os.environ["REDIS_URL"]


def report(line):
    """Prints with one write, because several processes share the output."""
    os.write(1, f"{line}\n".encode())


def produce(submit, backlog=lambda: 0, interval=0.08):
    """Submits jobs, but no faster than the worker of a busy machine runs them."""
    for number in itertools.count():
        try:
            while number % 5 == 0 and backlog() > 2:
                time.sleep(0.2)
            submit(number)
            report(f"accepted {number}")
        except Exception as error:
            report(repr(error))
        time.sleep(interval)
