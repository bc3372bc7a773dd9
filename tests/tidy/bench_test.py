"""Tests of scripts/benchlib that start no server; `bench.rs` runs them."""

import collections
import pathlib
import tempfile
import unittest

from benchlib import (
    aliases,
    failover,
    footprint,
    outages,
    published,
    recipe,
    scaling,
    scripting,
    tables,
    traces,
    traffic,
    workloads,
)
from benchlib.client import BenchError
from benchlib.results import Results

ORIGIN = {"commit": "abc", "binary": "1", "machine": "m", "peers": ["A", "B"], "scale": 1}
KEYS = {"keys": 1000, "rows": {"8 bytes": {"redpoll": [40], "A": [80], "B": [50]}}}


class Workloads(unittest.TestCase):
    def test_every_command_has_a_workload_or_a_reason(self):
        problems = workloads.coverage_problems(workloads.command_table())
        self.assertFalse(problems, "edit scripts/benchlib/workloads.py")

    def test_added_and_removed_commands_are_reported(self):
        table = workloads.command_table() - {"GETDEL"} | {"XINFO NEW"}
        problems = workloads.coverage_problems(table)
        self.assertIn("XINFO NEW has neither a workload nor a reason", problems)
        self.assertIn("GETDEL is not in the command table", problems)

    def test_names_are_unique(self):
        counts = collections.Counter(it.name for it in workloads.WORKLOADS)
        self.assertEqual([name for name, count in counts.items() if count > 1], [])


class Aliases(unittest.TestCase):
    def test_aliases_select_sections_and_hide_none(self) -> None:
        sections = {it.name for it in published.SECTIONS}
        self.assertFalse(sections & set(aliases.ALIASES))
        self.assertLessEqual(set(aliases.resolve(list(aliases.ALIASES))), sections)
        self.assertEqual(aliases.resolve(["lengths", "strings", "keys"]), ["keys", "strings"])

    def test_row_aliases_select_rows(self) -> None:
        rows = [*(it.name for it in workloads.WORKLOADS), *scripting.CASES]
        for text in aliases.ROW_ALIASES.values():
            self.assertTrue(any(text in row for row in rows), text)


class RecommendedCache(unittest.TestCase):
    def test_settings_come_from_the_chart_and_the_profile(self) -> None:
        ours = recipe.settings("redpoll", 1000)
        self.assertEqual(ours["maxmemory-policy"], "allkeys-adaptive")
        self.assertEqual(ours["save"], "")
        self.assertEqual(ours["profile"], "cache")
        self.assertIn("repl-diskless-load", ours)
        theirs = recipe.settings("Valkey 9", 1000)
        self.assertEqual(theirs["cluster-node-timeout"], ours["cluster-node-timeout"])
        self.assertNotIn("profile", theirs)

    def test_each_shard_has_a_tag(self) -> None:
        shards = [failover.slot_of(it[1:-1]) * recipe.SHARDS // 16384 for it in recipe.TAGS]
        self.assertEqual(shards, list(range(recipe.SHARDS)))

    def test_values_cannot_be_counted_as_replies(self) -> None:
        text = b"".join(traffic.values())
        for protocol in (traffic.RESP, traffic.MEMCACHED):
            self.assertFalse([it for it in protocol.reply_marks + protocol.error_mark if it in text])

    def test_overlapping_errors_count_once(self) -> None:
        self.assertEqual(outages.covered_seconds([(7, 8), (1, 4), (2, 3), (3, 5)]), 5)


class Scaling(unittest.TestCase):
    def text(self, cores: int, busy_percent: int = 50) -> str:
        counts = scaling.thread_counts(cores)
        rate = {str(it): {"redpoll": [it], "Valkey": [2]} for it in counts}
        busy = {str(it): {"redpoll": [busy_percent]} for it in counts}
        data = {"cores": cores, "keys": 1, "valkey": "Valkey"}
        return " ".join(scaling.render(data | {"workloads": {"GET": {"rate": rate, "busy": busy}}}))

    def test_threads_double_up_to_the_cores(self) -> None:
        self.assertEqual(scaling.thread_counts(12), [1, 2, 4, 8, 12])

    def test_conclusion_needs_eight_cores(self) -> None:
        self.assertIn("no conclusion", self.text(7))
        self.assertNotIn("times", self.text(7))
        self.assertIn("**4.00** times one worker's and **2.00** times Valkey's for GET.", self.text(8))

    def test_conclusion_names_saturated_load_generators(self) -> None:
        self.assertIn("with saturated load generators", self.text(8, busy_percent=99))


class Page(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = pathlib.Path(directory.name)
        self.results = Results(self.directory)
        self.results.save("keys", ORIGIN, 5, KEYS)

    def test_ratio_pairs_rounds_with_the_better_peer(self):
        rounds = {"redpoll": [1, 6, 4], "A": [2, 3, 16], "B": [1, 9, 9]}
        self.assertEqual(tables.ratio(rounds), 0.5)

    def test_ratio_agrees_with_its_row_or_shows_the_spread(self) -> None:
        self.assertEqual(tables.ratio_text([1, 2, 3], [2, 4, 9]), "**0.50**")
        self.assertEqual(tables.ratio_text([1, 2, 8], [2, 8, 10]), "**0.50** (rounds: 0.25 to 0.80)")

    def test_ratio_within_the_noise_is_a_tie(self) -> None:
        self.assertEqual(tables.ratio_text([101], [100]), "1.01, a tie")
        self.assertEqual(tables.ratio_text([9] + [12] * 4, [10] * 5), "1.20, a tie (rounds: 0.90 to 1.20)")
        self.assertEqual(tables.ratio_text([9] + [12] * 8, [10] * 9), "**1.20**")
        self.assertEqual(tables.span([{"redpoll": [101], "A": [100]}]), "1.01 (a tie)")
        self.assertEqual(tables.span_of([([1], [2]), ([2], [2])]), "0.50 to 1.00 (a tie in 1 of 2 cases)")

    def test_variant_of_redpoll_is_no_peer(self) -> None:
        self.assertEqual(tables.ratio({"redpoll": [2], "redpoll, other": [1], "A": [4]}), 0.5)

    def test_readme_names_the_largest_loss_that_is_no_tie(self) -> None:
        ours = {"win": [1, 1, 1], "small": [3, 3, 3], "large": [4, 4, 4], "noisy": [1, 9, 9]}
        rows = {label: {"redpoll": it, "A": [2, 2, 2]} for label, it in ours.items()}
        readme = self.directory / "README.md"
        readme.write_text("<!-- scripts/bench --publish -->\n<!-- end -->")
        published.write_readme_summary(readme, {"keys": {"data": KEYS | {"rows": rows}}})
        self.assertIn(":\n  - Bytes per key (value): a ratio of 2.00 in the row *large*.\n<!--", readme.read_text())

    def test_page_and_readme_are_rendered_from_stored_results(self):
        text = published.page_text(self.results.load())
        self.assertIn("| 8 bytes | 40.0 | 80.0 | 50.0 | **0.80** |", text)
        self.assertNotIn("Trial run", text)
        readme = self.directory / "README.md"
        readme.write_text("a\n<!-- scripts/bench --publish -->\nold\n<!-- end -->\nb\n")
        published.write_readme_summary(readme, self.results.load())
        self.assertRegex(readme.read_text(), r"^a\n<!--.*\n- Bytes per key: 0.80 .*\n<!--.*\nb\n$")

    def test_readme_counts_the_datasets_that_take_more_memory(self) -> None:
        rows = {str(it): {"redpoll": [it], "A": [4], "B": [9]} for it in (1, 4, 8)}
        records = {footprint.SECTION.name: {"data": {"rows": rows}}}
        (item,) = published.summary(records, for_readme=True)
        self.assertRegex(item, "0.79 of .* 1 of the 3 are above 1.0")

    def test_update_adds_a_section_once_and_keeps_the_others(self) -> None:
        path = self.directory / "page.md"
        published.write_page(path, self.results.load())
        for misses in (10, 5):
            row = {traces.ADAPTIVE: misses, "A": 20}
            data = [{"trace": "t", "percent": 25, "misses": row, "memory": row, "errors": [1, -4]}]
            published.update_section(path, traces.SECTION, data, ORIGIN)
        text = " ".join(path.read_text().split())
        self.assertEqual(text.count(traces.SECTION.title), 2)
        for part in ("has 0.25 of the misses of A", "on 0 of 1 traces", "| 8 bytes | 40.0 |"):
            self.assertIn(part, text)

    def test_truncated_trace_is_reported(self) -> None:
        path = self.directory / "a.trace"
        path.write_bytes(bytes([1, 0, 0, 0] * 3))
        with self.assertRaisesRegex(BenchError, "not a trace"):
            traces.read_trace(path)

    def test_fewer_than_five_rounds_are_marked_as_a_trial(self):
        self.results.save("keys", ORIGIN, 4, KEYS)
        self.assertIn("Trial run", published.page_text(self.results.load()))

    def test_page_names_the_commit_of_each_section(self):
        records = self.results.load()
        records["cpu"] = {"origin": ORIGIN | {"commit": "def", "binary": "2"}}
        self.results.require_origin(records, ORIGIN)
        expected = "commit def (CPU time per request) and commit abc (Bytes per key)"
        self.assertEqual(published.commits(records), expected)

    def test_results_of_different_origins_are_refused(self):
        for field in ("machine", "peers", "scale"):
            self.results.save("cpu", ORIGIN | {field: "other"}, 5, {})
            with self.assertRaisesRegex(BenchError, f"measured with {field}"):
                self.results.load()

    def test_corrupt_results_are_reported(self):
        (self.directory / "cpu.section.json").write_text("[]")
        with self.assertRaisesRegex(BenchError, "corrupt"):
            self.results.load()


if __name__ == "__main__":
    unittest.main()
