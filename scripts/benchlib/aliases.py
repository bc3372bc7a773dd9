"""Other names of the published sections. Releases have offered them, so they must keep working."""

# The sections that each name selects in `--suite`.
ALIASES = {
    "collections": ["commands"],
    "scripts": ["scripting"],
    "memory": ["shapes"],
    "lengths": ["keys"],
    "persistence": ["snapshot", "replication"],
    "failover": ["takeover"],
    "migration": ["slots"],
    "goals": ["cpu", "threads", "keys", "tail"],
}
# The names that `--only` takes with `collections` and `scripts`, and the closest rows of the sections.
ROW_ALIASES = {
    "LRANGE 0 99": "LRANGE, list",
    "HSET, new": "HSET, hash of 10,000",
    "HSET, there": "HSET, existing field, hash of 10,000",
    "HSET, small": "HSET, existing field, hash of 10",
    "SADD, new": "SADD, set",
    "SADD, there": "SADD, set",
    "ZADD, new": "ZADD, sorted set",
    "ZADD, there": "ZADD CH, sorted set",
    "ZRANGE 0 99": "ZRANGE, sorted set",
    "GET and SET": "EVALSHA, declared key",
    "no calls": "EVALSHA, cjson",
}


def resolve(names: list[str]) -> list[str]:
    """Replaces each alias by its sections, and drops repetitions."""
    return list(dict.fromkeys(it for name in names for it in ALIASES.get(name, [name])))


def resolve_rows(only: str | None) -> str | None:
    return only and ";".join(ROW_ALIASES.get(it, it) for it in only.split(";"))
