"""CPU time per request under redis-benchmark, for strings; and the scripts that sections share."""

import hashlib
import random
import statistics
import subprocess
import sys

from .server import LOAD_CORE, pinned, request

KEYS = 1_000_000
CLIENTS = 50
VALUE = "v" * 64
# Members and fields of sixteen bytes once twelve digits are in.
MEMBER = "mbr:__rand_int__"


class Workload:
    """What redis-benchmark sends. `__rand_int__` becomes twelve digits below KEYS."""

    def __init__(self, words, scale=1.0):
        self.words = words
        self.scale = scale


STRINGS = {
    "SET": Workload(["SET", "key:__rand_int__", VALUE]),
    "GET": Workload(["GET", "key:__rand_int__"]),
    "INCR": Workload(["INCR", "cnt:__rand_int__"]),
    "HSET": Workload(["HSET", "hsh:__rand_int__", "field", VALUE]),
    "MSET(10)": Workload(["MSET"] + ["key:__rand_int__", VALUE] * 10, scale=0.2),
}
GET_AND_SET = """
local value = redis.call('GET', KEYS[1])
redis.call('SET', KEYS[1], ARGV[1])
return value
"""
# As many tokens as there were, and two for each second since; one goes.
TOKEN_BUCKET = """
local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'at')
local now, most = tonumber(ARGV[1]), tonumber(ARGV[2])
local tokens = tonumber(bucket[1]) or most
tokens = math.min(most, tokens + math.max(0, now - (tonumber(bucket[2]) or now)) * 2)
local passes = tokens >= 1
if passes then tokens = tokens - 1 end
redis.call('HSET', KEYS[1], 'tokens', tostring(tokens), 'at', ARGV[1])
redis.call('EXPIRE', KEYS[1], 3600)
return {passes and 1 or 0, tostring(tokens)}
"""
# About a millisecond.
COMPUTES = "local sum = 0 for n = 1, 60000 do sum = sum + n % 7 end return sum"


def evalsha(script, *words):
    return ["EVALSHA", hashlib.sha1(script.encode()).hexdigest(), "1", *words]


REQUESTS = {1: 150_000, 16: 1_000_000, 64: 2_000_000}


def shuffled():
    order = list(range(KEYS))
    random.Random(1).shuffle(order)
    return order


def fill_strings(server):
    """Fills the keys the workloads use; returns resident bytes per string key."""
    order = shuffled()
    sets = [request(["SET", f"key:{n:012}", VALUE]) for n in order]
    before = server.rss()
    server.load(sets)
    bytes_per_key = (server.rss() - before) / KEYS
    server.load([request(["INCR", f"cnt:{n:012}"]) for n in order])
    server.load([request(["HSET", f"hsh:{n:012}", "field", VALUE]) for n in order])
    return bytes_per_key


def run(server, workload, pipeline, requests):
    """One load run; returns (CPU ns per request, requests per second, p99 in ms)."""
    command = ["redis-benchmark", "-p", server.port, "-c", CLIENTS, "-P", pipeline]
    command += ["-n", requests, "-r", KEYS, "--csv"] + workload.words
    before = server.cpu_ns()
    output = subprocess.run(
        pinned(LOAD_CORE, [str(word) for word in command]),
        capture_output=True,
        text=True,
        stdin=subprocess.DEVNULL,
        timeout=300,
    )
    spent = server.cpu_ns() - before
    rows = [line.strip('"').split('","') for line in output.stdout.splitlines()]
    rows = [row for row in rows if len(row) > 6 and row[0] != "test"]
    if output.returncode != 0 or not rows:
        sys.exit(f"redis-benchmark failed on {server.name}:\n{output.stdout}{output.stderr}")
    return spent / requests, float(rows[-1][1]), float(rows[-1][6])


def measure(servers, workloads, cells, rounds, scale):
    """{(workload, pipeline): {server name: [what `run` returns, …]}}"""
    results = {}
    for turn in range(rounds):
        for name, pipeline in cells:
            workload = workloads[name]
            requests = max(1000, int(REQUESTS[pipeline] * scale * workload.scale))
            # Whoever goes first in one round goes last in the next.
            for server in servers if turn % 2 == 0 else reversed(servers):
                sample = run(server, workload, pipeline, requests)
                cell = results.setdefault((name, pipeline), {})
                cell.setdefault(server.name, []).append(sample)
                print(
                    f"round {turn + 1}/{rounds}  {name:11} P{pipeline:<2} {server.name:14}"
                    f"{sample[0]:8.0f} ns/request {sample[1]:12,.0f} requests/s",
                    file=sys.stderr,
                )
    return results


def table(results, ours, other):
    """Markdown lines: ratios ours/theirs, with the medians of both."""
    lines = [
        f"### redpoll against {other}",
        "",
        "| command | pipeline | CPU/request ratio | redpoll ns | theirs ns "
        "| requests/s ratio | redpoll | theirs | p99 ms redpoll | theirs |",
        "|---|---|---|---|---|---|---|---|---|---|",
    ]
    for (name, pipeline), cell in results.items():
        mine, theirs = ([median(cell[s], column) for column in range(3)] for s in (ours, other))
        lines.append(
            f"| {name} | {pipeline} | **{ratio(cell[ours], cell[other]):.2f}** "
            f"| {mine[0]:,.0f} | {theirs[0]:,.0f} | {ratio(cell[ours], cell[other], 1):.2f} "
            f"| {mine[1]:,.0f} | {theirs[1]:,.0f} | {mine[2]:.2f} | {theirs[2]:.2f} |"
        )
    return lines + [""]


def ratio(ours, theirs, column=0):
    """The median of the rounds' ratios: a machine's speed changes from one round to the next."""
    return statistics.median(one[column] / other[column] for one, other in zip(ours, theirs))


def median(samples, column):
    return statistics.median(sample[column] for sample in samples)
