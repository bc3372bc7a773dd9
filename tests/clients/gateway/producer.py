"""The output and the producer loop of the Python applications. See application.rs."""

import itertools
import os
import time

URL = os.environ["REDIS_URL"]


def report(line):
    """Prints with one write, because several processes share the output."""
    os.write(1, f"{line}\n".encode())


def produce(submit, interval=0.05):
    for number in itertools.count():
        try:
            submit(number)
            report(f"accepted {number}")
        except Exception as error:
            report(repr(error))
        time.sleep(interval)
