"""A Celery application with a hash tag. As a program, it submits tasks and checks their results."""

import os

from celery import Celery, chord
from producer import URL

app = Celery("tagged_celery", broker=URL, backend=URL)
if "WITHOUT_TAGS" not in os.environ:
    app.conf.broker_transport_options = {"global_keyprefix": "{celery}"}
    app.conf.result_backend_transport_options = {"global_keyprefix": "{celery}"}


@app.task
def square(number):
    return number * number


@app.task
def total(numbers):
    return sum(numbers)


if __name__ == "__main__":
    results = [square.delay(number) for number in range(10)]
    squares = [result.get(timeout=120) for result in results]
    assert squares == [number * number for number in range(10)], squares
    result = chord(square.s(number) for number in range(10))(total.s()).get(timeout=120)
    assert result == sum(squares), result
    print("passed")
