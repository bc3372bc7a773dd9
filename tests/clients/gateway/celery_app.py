"""A Celery application for `celery worker`. As a program, it is the producer."""

import warnings

from celery import Celery
from celery.signals import worker_ready
from producer import URL, produce, report

app = Celery("celery_app", broker=f"{URL}/1", backend=f"{URL}/1")
app.conf.update(
    broker_channel_error_retry=True,
    # With the defaults, a prefetched task can wait for an hour after a closed connection.
    broker_transport_options={"visibility_timeout": 10, "unacked_restore_throttle": 1},
)


@worker_ready.connect
def hide_deprecation_notice(**_):
    warnings.filterwarnings("ignore", r"\s*In Celery 5.1 we introduced")


@app.task
def job(number):
    report(f"ran {number}")


if __name__ == "__main__":
    produce(job.delay, lambda: app.backend.client.llen("celery"))
