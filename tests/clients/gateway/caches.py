"""Python cache libraries with their default options. See frameworks.rs."""

import asyncio
import fnmatch

import aiocache
import redis
from aiocache.lock import OptimisticLock, OptimisticLockError, RedLock
from django.conf import settings
from django.core.cache import caches
from dogpile.cache import make_region
from dogpile.cache.api import NO_VALUE
from producer import URL

HOUR = 3600
VALUES = {f"key{number}": f"value{number}" for number in range(60)}
KEYS = list(VALUES)
REMOVED, KEPT = KEYS[:30], KEYS[30:]

# A second connection, which checks what the libraries have stored.
server = redis.Redis.from_url(URL)


def expect(actual, expected):
    assert actual == expected, f"{actual!r} instead of {expected!r}"


def expire_all():
    """Checks that all of VALUES expire in an hour, and ends that time early."""
    keys = server.keys()
    expect(len(keys), len(VALUES))
    for key in keys:
        assert HOUR / 2 < server.ttl(key) <= HOUR, key
        expect(server.pexpireat(key, 1), True)


def django_cache(cache):
    cache.set_many(VALUES, HOUR)
    expect(cache.get_many([*KEYS, "missing"]), VALUES)
    expire_all()
    expect(cache.get_many(KEYS), {})

    cache.set_many(VALUES, None)
    cache.delete_many(REMOVED)
    expect(cache.get_many(KEYS), {key: VALUES[key] for key in KEPT})

    # Each key may be on another shard, which has not seen the library's scripts.
    for key in REMOVED:
        cache.set(key, 1, HOUR)
        expect(cache.add(key, 5), False)
        expect(cache.incr(key, 2), 3)
        expect(cache.touch(key, HOUR), True)
        expect(cache.get(key), 3)
    cache.clear()
    expect(server.dbsize(), 0)


def django_redis(cache):
    django_cache(cache)
    for key in KEYS:
        with cache.lock(key, timeout=HOUR):
            expect(cache.lock(key).acquire(blocking=False), False)
    expect(server.dbsize(), 0)

    cache.set_many(VALUES, HOUR)
    matching = fnmatch.filter(KEYS, "key1*")
    expect(sorted(cache.iter_keys("key1*")), sorted(matching))
    expect(cache.delete_pattern("key1*"), len(matching))
    expect(set(cache.keys("*")), set(KEYS) - set(matching))
    cache.clear()


def dogpile_region(**arguments):
    return make_region().configure("dogpile.cache.redis", arguments={"url": URL, **arguments})


def dogpile():
    region = dogpile_region()
    region.set("one", 1)
    expect(region.get("one"), 1)
    region.set_multi(VALUES)
    region.delete_multi(REMOVED)
    expect(region.get_multi(KEYS), [VALUES[key] if key in KEPT else NO_VALUE for key in KEYS])
    region.delete_multi(["one", *KEPT])
    expect(server.dbsize(), 0)

    # Expiry and locks on the server are optional. With expiry, set_multi is a transaction.
    region = dogpile_region(
        redis_expiration_time=HOUR, distributed_lock=True, thread_local_lock=False
    )

    def create(*keys):
        expect([region.backend.get_mutex(key).acquire(False) for key in keys], [False] * len(KEYS))
        return [VALUES[key] for key in keys]

    expect(region.get_or_create_multi(KEYS, create), list(VALUES.values()))
    expect(region.get_multi(KEYS), list(VALUES.values()))
    expire_all()
    expect(region.get_multi(KEYS), [NO_VALUE] * len(KEYS))


async def aio_cache():
    cache = aiocache.Cache.from_url(URL)
    # The default of five seconds is too short for a busy machine.
    cache.timeout = 120
    await cache.multi_set(list(VALUES.items()), ttl=HOUR)
    expect(await cache.multi_get(KEYS), list(VALUES.values()))
    expire_all()
    expect(await cache.multi_get(KEYS), [None] * len(KEYS))

    for key in REMOVED:
        async with RedLock(cache, key, lease=HOUR):
            expect(server.exists(f"{key}-lock"), 1)
            await cache.set(key, 1)
        async with OptimisticLock(cache, key) as lock:
            expect(await cache.increment(key, 2), 3)
            try:
                await lock.cas(0)
            except OptimisticLockError:
                pass
        expect(await cache.get(key), 3)
        expect(await cache.delete(key), 1)
    expect(server.dbsize(), 0)

    await cache.multi_set(list(VALUES.items()))
    await cache.multi_set(list(VALUES.items()), namespace="other:")
    await cache.clear(namespace="other")
    expect(server.dbsize(), len(VALUES))
    await cache.clear()
    expect(server.dbsize(), 0)
    await cache.close()


settings.configure(
    CACHES={
        "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL},
        "django-redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL},
    }
)
django_cache(caches["default"])
django_redis(caches["django-redis"])
dogpile()
asyncio.run(aio_cache())
print("passed")
