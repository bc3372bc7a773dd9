"""Lua scripts: CPU time per request, scaling with workers, and their effect on other clients."""

import contextlib
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from . import tables
from .client import BenchError, Client
from .failover import until
from .load import COMPUTES, GET_AND_SET, TOKEN_BUCKET, VALUE
from .run import OURS, Rounds, Run, Section, cpu_ns, progress, rotated
from .server import SERVER_CORE, Server, request

CONNECTIONS, PIPELINE, KEYS = 16, 16, 4096
SAMPLE_SECONDS = 0.5
# Each pipeline ends with this request, so that its replies can be read without parsing them.
END_REQUEST, END_REPLY = request(["PING", "<end>"]), b"$5\r\n<end>\r\n"

UNDECLARED = GET_AND_SET.replace("redis.call('SET', KEYS[1]", "redis.call('SET', KEYS[1] .. ':copy'")
LIBRARY = f"#!lua name=bench\nredis.register_function('swap', function(KEYS, ARGV) {GET_AND_SET} end)"
JSON = "return cjson.encode(cjson.decode(ARGV[1]))"
MSGPACK = """
local job = {id = 17, name = ARGV[1], options = {attempts = 3, delay = 1500}, tags = {'a', 'b', 'c'}}
return cmsgpack.unpack(cmsgpack.pack(job)).name"""
JOB = {"id": 17, "name": "send mail", "to": ["a@example.com", "b@example.com"], "text": VALUE}
DOCUMENT = json.dumps({**JOB, "options": {"attempts": 3, "delay": 1500.5, "remove": True}})
# About a millisecond, with a key that the script does not declare.
SATURATES = f"redis.call('INCR', 'undeclared') {COMPUTES}"

# A request is a list of commands. `KEY` becomes a key, and the script of EVALSHA its digest.
Commands = list[list[str]]
SWAP = ["EVALSHA", GET_AND_SET, "1", "KEY", VALUE]
CASES: dict[str, Commands] = {
    "EVALSHA, declared key": [SWAP],
    "EVALSHA, undeclared key": [["EVALSHA", UNDECLARED, "1", "KEY", VALUE]],
    "EVAL": [["EVAL", *SWAP[1:]]],
    "FCALL": [["FCALL", "swap", *SWAP[2:]]],
    "MULTI, EVALSHA, EXEC": [["MULTI"], SWAP, ["EXEC"]],
    "EVALSHA, token bucket": [["EVALSHA", TOKEN_BUCKET, "1", "bucket:KEY", "17", "10"]],
    "EVALSHA, cjson": [["EVALSHA", JSON, "1", "KEY", DOCUMENT]],
    "EVALSHA, cmsgpack": [["EVALSHA", MSGPACK, "1", "KEY", VALUE]],
    "SCRIPT LOAD": [["SCRIPT", "LOAD", TOKEN_BUCKET]],
}
SCALING = "scripts of about 1 ms on different slots of a cluster: two workers against one"
ISOLATION = "GET, with a script that saturates the other worker against without"


class Load:
    """Connections that send pipelines of one request with different keys, in lockstep."""

    def __init__(self, clients: list[Client], commands: Commands, depth: int = PIPELINE) -> None:
        self.clients, self.depth = clients, depth
        commands = [with_digest(clients[0], it) for it in commands]
        requests = [
            b"".join(request([with_key(it, number) for it in command]) for command in commands)
            for number in range(KEYS)
        ]
        starts = range(0, KEYS, depth)
        self.pipelines = [b"".join(requests[at : at + depth]) + END_REQUEST for at in starts]

    def run(self, seconds: float) -> int:
        """Sends requests for about `seconds`; returns their number."""
        errors, sent, deadline = self.clients[0].error_count(), 0, time.monotonic() + seconds
        while not sent or time.monotonic() < deadline:
            for client in self.clients:
                client.socket.sendall(self.pipelines[sent % len(self.pipelines)])
                sent += 1
            for client in self.clients:
                skip_replies(client)
        if self.clients[0].error_count() != errors:
            raise BenchError(f"{self.clients[0].name} sent error replies")
        return sent * self.depth

    def per_second(self, seconds: float) -> float:
        start = time.monotonic()
        return self.run(seconds) / (time.monotonic() - start)


def with_digest(client: Client, command: list[str]) -> list[str]:
    if command[0] != "EVALSHA":
        return command
    return [command[0], client.call("SCRIPT", "LOAD", command[1]).decode(), *command[2:]]


def with_key(argument: str, number: int) -> str:
    return argument.replace("KEY", f"key:{number}") if argument.endswith("KEY") else argument


def skip_replies(client: Client) -> None:
    tail = b""
    while not tail.endswith(END_REPLY):
        received = client.socket.recv(1 << 16)
        if not received:
            raise BenchError(f"{client.name} disconnected")
        tail = tail[-len(END_REPLY) :] + received


@contextlib.contextmanager
def connections(server: Server, count: int = CONNECTIONS) -> Iterator[list[Client]]:
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(Client(server)) for _ in range(count)]


def measure_cpu(run: Run) -> dict[str, Rounds]:
    rows: dict[str, Rounds] = {}
    with run.servers(core=SERVER_CORE) as servers, contextlib.ExitStack() as stack:
        clients = {it: stack.enter_context(connections(it)) for it in servers}
        for client, *_ in clients.values():
            client.call("FUNCTION", "LOAD", LIBRARY)
            client.repeat(KEYS, "call('SET', 'key:' .. i, text(64))")
        cases = [
            (label, CASES[name], depth)
            for name in filter(run.selects, CASES)
            for label, depth in run.depths(name, PIPELINE).items()
        ]
        for label, commands, depth in cases:
            progress(f"scripting: {label}")
            loads = {it: Load(clients[it], commands, depth) for it in servers}
            for load in loads.values():
                load.run(SAMPLE_SECONDS * run.scale / 5)
            for number in range(run.rounds):
                for server in rotated(servers, number):
                    before = cpu_ns(server)
                    count = loads[server].run(SAMPLE_SECONDS * run.scale)
                    tables.record(rows, server.name, {label: (cpu_ns(server) - before) / count})
    return rows


def measure_scaling(run: Run) -> list[float]:
    with contextlib.ExitStack() as stack:
        loads = []
        for workers in (1, 2):
            options = f"--cluster-enabled yes --worker-threads {workers}"
            clients = stack.enter_context(connections(stack.enter_context(run.server(OURS, options))))
            serve_all_slots(clients[0])
            loads.append(Load(clients, [["EVALSHA", COMPUTES, "1", "KEY"]], depth=8))
        rates = ([it.per_second(2 * run.scale) for it in loads] for _ in range(run.rounds))
        return [two / one for one, two in rates]


def serve_all_slots(client: Client) -> None:
    client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    until("the cluster is up", lambda: b"state:ok" in client.call("CLUSTER", "INFO"))


def gets_beside_script(run: Run, gets: Load, scripts: Load) -> float:
    """GETs per second while another connection calls a script without pause."""
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(scripts.run, 2 * run.scale)
        rate = gets.per_second(2 * run.scale)
        running.result()
    return rate


def measure_isolation(run: Run) -> list[float]:
    # A new connection goes to the worker with the fewest, so the two loads get one worker each.
    with run.server(OURS, "--worker-threads 2") as server, connections(server, 2) as clients:
        gets = Load(clients[:1], [["GET", "KEY"]], depth=1024)
        scripts = Load(clients[1:], [["EVALSHA", SATURATES, "0"]], depth=64)
        return [
            gets_beside_script(run, gets, scripts) / gets.per_second(2 * run.scale)
            for _ in range(run.rounds)
        ]


def measure(run: Run) -> Any:
    measures = {SCALING: measure_scaling, ISOLATION: measure_isolation}
    rows = measure_cpu(run)
    workers = {label: {OURS: it(run)} for label, it in measures.items() if run.selects(label)}
    return {"rows": rows, "workers": workers, "pipelines": run.pipelines}


def render(data: Any) -> list[str]:
    depths = " or ".join(map(str, data.get("pipelines") or [PIPELINE]))
    lines = tables.comparison("nanoseconds per request", data["rows"]) + tables.paragraph(f"""
        The server runs on one core, and {CONNECTIONS} connections send pipelines of {depths} on
        {KEYS:,} keys. Unless a row names another script, it runs a GET and a SET. The `cjson` and
        `cmsgpack` scripts decode and encode a job of about 200 bytes. SCRIPT LOAD repeats one
        script.""")
    return lines + tables.comparison("ratio of requests per second", data["workers"], False)


SECTION = Section("scripting", "Lua scripts", measure, render)
