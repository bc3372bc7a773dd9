"""A reader on redis-py with client-side caching. crashes.rs describes the output."""

import itertools
import time

from producer import URL, report
from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.cache import CacheConfig
from redis.retry import Retry

client = Redis.from_url(URL, protocol=3, cache_config=CacheConfig(), decode_responses=True,
                        socket_timeout=2, retry=Retry(NoBackoff(), 0))


def read(key: str) -> str:
    try:
        value = client.get(key)
    except RedisError as error:
        return f"failed {error}"
    return "missed" if value is None else f"read {value}"


for number in itertools.count():
    for tag in "abc":
        for name in (tag, f"{{{tag}}}{number}"):
            report(f"{tag} {read(name)}")
    time.sleep(0.02)
