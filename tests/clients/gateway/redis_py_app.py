"""A writer on redis-py. With the argument `cluster`, it only tries the cluster class."""

import sys

from producer import URL, produce, report
from redis import Redis, RedisCluster

# These keys start on three different shards.
KEYS = [f"{{{tag}}}redis-py" for tag in "abc"]


def write(number):
    pipeline = client.pipeline(transaction=False)
    pipeline.rpush(f"{KEYS[number % 3]}:jobs", number)
    values = pipeline.mset(dict.fromkeys(KEYS, number)).mget(KEYS).execute()[-1]
    if values != [b"%d" % number] * 3:
        report(f"wrong values {values} after MSET of {number}")


if sys.argv[1:] == ["cluster"]:
    client = RedisCluster.from_url(URL)
    client.mset_nonatomic(dict.fromkeys(KEYS, 1))
    assert [client.incr(key) for key in KEYS] == [2, 2, 2]
else:
    client = Redis.from_url(URL)
    produce(write)
