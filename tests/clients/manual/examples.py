"""Tests of the examples in the manual's pages. mod.rs starts the cluster and sets the variables."""

import os
import re
import sqlite3
import subprocess
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, patch

import redis

HERE = Path(__file__).resolve().parent
# The ports of `redpoll local up`, and their replacements.
PORTS = {"37001": os.environ["GATEWAY_PORT"], "7001": os.environ["NODE_PORT"]}
CONNECTING = "docs/coding/connecting.md"
NOACK = redis.ResponseError("NOACK The write was applied on the primary")
HOUR_MS = 3_600_000


def fences(page, language):
    text = (HERE.parents[2] / page).read_text(encoding="utf-8")
    text = re.sub(r"\b3?7001\b", lambda port: PORTS[port[0]], text)
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.M | re.S)


def load(name):
    """Runs a page's examples after those that define `client` and `retry`. Returns their names."""
    names = {"print": Mock()}
    for page in dict.fromkeys([CONNECTING, "docs/coding/errors.md", f"docs/coding/{name}.md"]):
        for code in fences(page, "python"):
            exec(compile(code, page, "exec"), names)
    return SimpleNamespace(**names)


@contextmanager
def lost_reply(error=redis.ConnectionError):
    """Lets the next request run, but raises `error` in place of its reply."""
    parse, errors = redis.Redis.parse_response, [error]

    def parse_or_fail(*args, **options):
        reply = parse(*args, **options)
        if errors:
            raise errors.pop()
        return reply

    with patch.object(redis.Redis, "parse_response", parse_or_fail):
        yield
    assert not errors, "no request was sent"


def outage():
    return patch.object(redis.ConnectionPool, "get_connection", side_effect=redis.ConnectionError)


@contextmanager
def killing_blocked_clients():
    """Kills each client in BLPOP on the first node, and then pushes an element to `{b}list`."""
    node = redis.Redis("127.0.0.1", int(PORTS["7001"]), password=os.environ["REDIS_PASSWORD"])
    done = threading.Event()

    def kill():
        while not done.wait(0.01):
            for blocked in [it["id"] for it in node.client_list() if it["cmd"] == "blpop"]:
                node.client_kill_filter(_id=blocked)
                while node.client_list(client_id=[blocked]):
                    time.sleep(0.01)
                node.rpush("{b}list", "element")

    thread = threading.Thread(target=kill)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
        node.delete("{b}list")


class Introduction(unittest.TestCase):
    def test_each_example_runs_alone(self):
        examples = fences("README.md", "python") + fences("docs/start.md", "python")
        assert examples
        for code in examples:
            exec(code, {})


class Connecting(unittest.TestCase):
    def test_redis_py_reconnects_and_does_not_resend(self):
        page = load("connecting")
        for connection in [page.client, page.cluster]:
            with killing_blocked_clients(), self.assertRaises(redis.ConnectionError):
                connection.blpop("{b}list")
        for key in "abc":
            page.client.set(key, 1)
            assert page.cluster.incr(key) == 2

    def test_node_clients_reconnect_and_do_not_resend(self):
        ioredis, node_redis = fences(CONNECTING, "javascript")
        for code in [ioredis, node_redis]:
            with killing_blocked_clients():
                subprocess.run(
                    ["node", "--input-type=module"],
                    input=code.encode() + (HERE / "connecting.mjs").read_bytes(),
                    cwd=os.environ["TEST_TOOLS"],
                    timeout=60,
                    check=True,
                )


class Recipes(unittest.TestCase):
    def test_retry_repeats_only_temporary_errors_until_its_deadline(self):
        page = load("errors")
        assert page.client.smembers("paid") == {"order-17"}
        temporary = ["NOACK", "LOADING", "TRYAGAIN", "NOREPLICAS", "BUSY"]
        for code in [*temporary, "BUSYGROUP", "OOM", "CROSSSLOT", "NOAUTH", "NOPERM"]:
            for prefix in ["", "EXECABORT Transaction discarded because of: "]:
                with self.assertRaises(redis.RedisError) as raised:
                    page.client.eval("return redis.error_reply(ARGV[1])", 0, f"{prefix}{code} reason")
                assert page.is_temporary(raised.exception) == (code in temporary), prefix + code
        assert page.retry(Mock(side_effect=[redis.TimeoutError, 7])) == 7
        for error, seconds in [(redis.ResponseError, 60), (redis.TimeoutError, -1)]:
            self.assertRaises(error, page.retry, Mock(side_effect=[error, 7]), seconds)

    def test_cache_loads_only_on_a_miss_or_in_an_outage(self):
        page = load("cache")
        assert page.cached("user:7", self.fail) == page.user == {"name": "Ada"}
        assert 200 < page.client.ttl("user:7") <= 330
        with outage():
            assert page.cached("user:7", lambda: "loaded") == "loaded"

    def test_fifty_concurrent_misses_cause_one_load(self):
        page = load("cache")
        readers = 50
        barrier = threading.Barrier(readers, timeout=120)
        thread = threading.local()
        execute = page.client.execute_command
        loads = []

        def execute_together(*args, **options):
            """Makes all readers miss, and then ask for the lease, before any of them loads."""
            reply = execute(*args, **options)
            thread.requests = getattr(thread, "requests", 0) + 1
            if thread.requests <= 2:
                barrier.wait()
            return reply

        def load_row():
            loads.append("row")
            return "row"

        def read(_):
            return page.cached_with_lease("popular", load_row, lease_ms=HOUR_MS)

        with (
            patch.object(page.client, "execute_command", execute_together),
            ThreadPoolExecutor(readers) as pool,
        ):
            assert list(pool.map(read, range(readers))) == ["row"] * readers
        self.assertEqual(len(loads), 1)
        assert 0 < page.client.ttl("popular") <= 330

    def test_delayed_loader_stores_nothing_after_a_deletion(self):
        page = load("cache")

        def load_old_row(next_text):
            assert page.client.delete("changed") == 1
            if next_text:
                page.client.set("changed", next_text)
            return "old"

        # After the deletion, the key stays absent, or gets another reader's lease or value.
        for next_text in [None, "lease:other", '"new"']:
            page.client.delete("changed")
            loader = partial(load_old_row, next_text)
            assert page.cached_with_lease("changed", loader, lease_ms=HOUR_MS) == "old"
            self.assertEqual(page.client.get("changed"), next_text)

    def test_lease_blocks_no_reader_after_a_failed_load_a_long_wait_or_an_outage(self):
        page = load("cache")
        with self.assertRaises(ValueError):
            page.cached_with_lease("failing", Mock(side_effect=ValueError), lease_ms=HOUR_MS)
        assert page.client.set("failing", "lease:other", nx=True)
        assert page.cached_with_lease("failing", lambda: "loaded", lease_ms=10) == "loaded"
        assert page.client.get("failing") == "lease:other"
        with outage():
            assert page.cached_with_lease("product:3", lambda: "loaded") == "loaded"

    def test_absent_row_is_cached_briefly(self):
        page = load("cache")
        for cached in [page.cached, partial(page.cached_with_lease, lease_ms=HOUR_MS)]:
            page.client.delete("absent")
            assert cached("absent", lambda: None) is None
            assert cached("absent", self.fail) is None
            assert 0 < page.client.ttl("absent") <= 33

    def test_lock_survives_lost_replies_and_fences_a_former_owner(self):
        page = load("lock")
        assert page.token == 1
        with lost_reply(NOACK):
            assert page.acquire("report", "first") == 2
        assert page.acquire("report", "second") is None
        assert page.acquire("report", "first", 600) == 2
        assert page.client.ttl("lock:{report}") > 60
        page.client.expire("lock:{report}", 0)
        assert page.acquire("report", "second") == 3
        with lost_reply():
            page.release("report", "first")
        assert page.acquire("report", "first") is None

        database = sqlite3.connect(":memory:")
        database.execute("CREATE TABLE reports AS SELECT 1 AS id, '' AS body, 0 AS token")
        [update] = fences("docs/coding/lock.md", "sql")
        for token, rows in [(2, 1), (3, 1), (2, 0), (3, 1)]:
            assert database.execute(update, {"id": 1, "body": "", "token": token}).rowcount == rows

    def test_limiter_counts_per_user_and_does_not_extend_its_window(self):
        page = load("rate-limiter")
        assert [page.allow("ada", 2) for _ in range(3)] == [True, True, False]
        assert page.allow("bob", 2)
        assert not page.allow("ada", 2, seconds=600)
        assert 0 < page.client.ttl("rate:ada") <= 60
        with outage():
            assert page.allow("ada", 2)

    def test_queue_redelivers_a_job_until_it_is_done_or_has_failed_five_times(self):
        page = load("job-queue")
        page.print.assert_called_once_with({"id": "invoice-17"})
        page.create_queue()
        page.enqueue({"id": "lost"})
        handled = []
        with lost_reply():
            page.run_next("first", handled.append, claim_ms=1)
        assert handled == [{"id": "lost"}]

        page.enqueue({"id": "bad"})
        failing = Mock(side_effect=ValueError)
        with self.assertLogs():
            for worker in range(6):
                page.run_next(f"worker-{worker}", failing, claim_ms=0)
        assert failing.call_count == 5
        assert [job for _, job in page.client.xrange("jobs:failed")] == [{"id": "bad"}]
        assert page.client.xlen("jobs") == page.client.xpending("jobs", "workers")["pending"] == 0

    def test_repeated_script_credits_once(self):
        load("scripts")
        assert load("scripts").client.get("{user:7}:balance") == "50"

    def test_repeated_message_is_added_once(self):
        assert load("streams").client.xlen("orders") == 1

    def test_document_and_filter_are_stored(self):
        page = load("json-bloom")
        assert page.documents.get("user:1", ".visits") == 1
        assert page.filters.card("seen") == 1


if __name__ == "__main__":
    unittest.main()
