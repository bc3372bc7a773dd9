"""Instructions per request, counted by valgrind: the same on a busy machine as on a quiet one.

Only the server's own count, not the system's. So they say what a change to the code is worth, where
times would drown it.
"""

import pathlib
import random
import subprocess
import sys

from .load import CLIENTS, MEMBER, STRINGS, VALUE, Workload
from .server import Server, request

WORKLOADS = {
    **STRINGS,
    "LPUSH": Workload(["LPUSH", "list", MEMBER]),
    "RPOP": Workload(["RPOP", "list"]),
    "SADD": Workload(["SADD", "set", MEMBER]),
    "ZADD": Workload(["ZADD", "zset", "__rand_int__", MEMBER]),
    "LRANGE 0 99": Workload(["LRANGE", "list", "0", "99"]),
}
KEYS = 20_000
# How often each connection sends a pipeline; the first ones are not counted.
WARM, COUNTED = 2, 6


def measure(templates, only, pipelines):
    """{(workload, pipeline): {server: instructions per request}}"""
    results = {}
    for name, template in templates:
        count = "valgrind --tool=callgrind --separate-threads=yes --callgrind-out-file={dir}/out"
        server = Server(name, f"{count} {template} --enable-debug-command yes")
        try:
            fill(server)
            server.call("DEBUG", "PAUSE-CRON", "1")  # how long a run takes is to make no difference
            for workload in only:
                for pipeline in pipelines:
                    count = instructions(server, WORKLOADS[workload].words, pipeline)
                    results.setdefault((workload, pipeline), {})[name] = count
                    note = f"{workload:11} P{pipeline:<2} {name:14}{count:9,.0f} instructions"
                    print(note, file=sys.stderr)
        finally:
            server.stop()
    return results


def fill(server):
    numbers = range(KEYS)
    server.load([request(["SET", f"key:{n:012}", VALUE]) for n in numbers])
    server.load([request(["RPUSH", "list", f"mbr:{n:012}"]) for n in numbers])


def instructions(server, words, pipeline):
    links = [server.connect() for _ in range(CLIENTS)]
    draw = random.Random(1)
    try:
        for turn in range(WARM + COUNTED):
            if turn == WARM:
                control(server, "--zero")
            for link in links:
                link.sendall(b"".join(random_request(words, draw) for _ in range(pipeline)))
            for link in links:
                read_replies(link, pipeline)
        control(server, "--dump")
    finally:
        for link in links:
            link.close()
    return total(server) / (COUNTED * CLIENTS * pipeline)


def random_request(words, draw):
    """As redis-benchmark makes them."""
    drawn = [word.replace("__rand_int__", f"{draw.randrange(KEYS):012}") for word in words]
    return request(drawn)


def read_replies(link, count):
    """Replies are counted by their lines: those of an array and of a string say how many follow."""
    replies = link.makefile("rb")
    while count > 0:
        line = replies.readline()
        if not line or line[:1] == b"-":
            sys.exit(f"refused: {line!r}")
        count -= 1
        if line[:1] == b"*":
            count += int(line[1:])
        elif line[:1] == b"$" and line != b"$-1\r\n":
            replies.read(int(line[1:]) + 2)


def control(server, what):
    command = ["callgrind_control", what, str(server.process.pid)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300)
    if done.returncode != 0:
        sys.exit(f"callgrind_control failed:\n{done.stdout}{done.stderr}")


def total(server):
    """What the latest dump counted for the thread that did most: others do what time demands."""
    dumps = {path: int(path.suffix[1:].split("-")[0]) for path in pathlib.Path(server.folder).glob("out.*")}
    latest = max(dumps.values())
    return max(total_of(path) for path, number in dumps.items() if number == latest)


def total_of(dump):
    lines = dump.read_text(errors="replace").splitlines()
    return int(next(line for line in reversed(lines) if line.startswith("totals:")).split()[1])


def table(results, names):
    lines = [f"| command | pipeline | {' | '.join(names)} |", "|---" * (len(names) + 2) + "|"]
    for (workload, pipeline), row in results.items():
        cells = " | ".join(f"{row[name]:,.0f}" for name in names)
        lines.append(f"| {workload} | {pipeline} | {cells} |")
    return lines + [""]
