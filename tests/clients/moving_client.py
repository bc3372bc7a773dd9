"""An application on a cluster whose slots move, through redis-py: it knows every answer. Arguments:
patient|strict TAG,TAG,… PORT…

Prints `ready` when it has done everything once, and `passed` when its input has ended. A patient
one asks again when it is refused; what was refused must not have happened.
"""

import os
import sys
import threading
import time

import redis
from redis.backoff import ConstantBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

IS_PATIENT, TAGS, PORTS = sys.argv[1] == "patient", sys.argv[2].split(","), sys.argv[3:]
PATIENCE_SECONDS = 120
COUNT = "redis.call('HSET', KEYS[2], 'count', ARGV[1]) return redis.call('INCR', KEYS[1])"


def ask(what):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return what()
        except (redis.ResponseError, redis.exceptions.ClusterError):
            if not IS_PATIENT or time.monotonic() > deadline:
                raise


def equal(found, expected, where):
    assert found == expected, f"{where}: expected {expected!r}, found {found!r}"


def transaction(cluster, tag):
    pipe = cluster.pipeline(transaction=True)
    return pipe.incr(f"{{{tag}}}:a").incr(f"{{{tag}}}:b").execute()


def work(cluster, script, tag, n):
    """Everything once, for the n-th time."""
    equal(ask(lambda: cluster.incr(f"{{{tag}}}:count")), n, f"{tag} counter")
    equal(ask(lambda: cluster.lpush(f"{{{tag}}}:list", n)), n, f"{tag} list")
    newest = [str(n), str(n - 1)][: min(n, 2)]
    equal(ask(lambda: cluster.lrange(f"{{{tag}}}:list", 0, 1)), newest, f"{tag} newest")
    member = f"member{n % 50}"
    ask(lambda: cluster.zadd(f"{{{tag}}}:zset", {member: n}))
    best = ask(lambda: cluster.zrevrange(f"{{{tag}}}:zset", 0, 0, withscores=True))
    equal([tuple(pair) for pair in best], [(member, n)], f"{tag} best")
    equal(ask(lambda: cluster.zcard(f"{{{tag}}}:zset")), min(n, 50), f"{tag} members")
    ask(lambda: cluster.mset({f"{{{tag}}}:x": n, f"{{{tag}}}:y": n}))
    equal(ask(lambda: cluster.mget(f"{{{tag}}}:x", f"{{{tag}}}:y")), [str(n)] * 2, f"{tag} both")
    equal(ask(lambda: transaction(cluster, tag)), [n, n], f"{tag} transaction")
    keys = [f"{{{tag}}}:scripted", f"{{{tag}}}:hash"]
    equal(ask(lambda: script(keys=keys, args=[n])), n, f"{tag} script")
    equal(ask(lambda: cluster.hget(keys[1], "count")), str(n), f"{tag} hash")


def tls_options():
    directory = os.environ.get("CERTIFICATES")
    if not directory:
        return {}
    return {
        "ssl": True,
        "ssl_ca_certs": f"{directory}/ca.crt",
        "ssl_certfile": f"{directory}/node.crt",
        "ssl_keyfile": f"{directory}/node.key",
    }


def main():
    ended = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
    # A transaction does not learn from MOVED where its slot is, unless all slots are asked for.
    cluster = RedisCluster(
        startup_nodes=[ClusterNode("127.0.0.1", int(port)) for port in PORTS],
        decode_responses=True,
        reinitialize_steps=1,
        retry=Retry(ConstantBackoff(0.02), 10),
        socket_timeout=PATIENCE_SECONDS,
        **tls_options(),
    )
    script = cluster.register_script(COUNT)
    rounds = 0
    while not ended.is_set():
        rounds += 1
        for tag in TAGS:
            work(cluster, script, tag, rounds)
        if rounds == 1:
            print("ready", flush=True)
    print("passed", flush=True)


main()
