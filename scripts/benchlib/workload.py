"""Workloads of the `commands` section: an operation on an input, and the requests that it sends.

An operation is one command, or several separated by " ; ". Its arguments may contain placeholders:

    {k} {o} {d}   the input key, a second one that shares half of its elements, a destination
    {m} {n} {id}  an element of the input: its name, its index or score, its stream ID
    {i} {new}     the number of the request in its batch, and an element that the input lacks
    {v} {dump}    a value as long as the input's, and the DUMP payload of the input key
"""

import shlex
from dataclasses import dataclass

from .server import request

BATCH = 1024


@dataclass(frozen=True)
class Operation:
    """Commands to measure, and how the input returns to its initial state after a batch of them."""

    template: str
    # An operation that reverts this one. It is not measured.
    undo: str = ""
    # No simple operation reverts this one, so the input is built again after each batch.
    rebuild: bool = False
    # The cost grows with the input, so a batch has only a few requests on a large one.
    bulk: bool = False
    # Zero, null or an empty array is the expected reply.
    empty: bool = False
    # The number in the reply, or the reply's length, legitimately changes from batch to batch.
    varies: bool = False
    # Distinguishes operations that have the same keywords.
    note: str = ""

    def commands(self) -> list[list[str]]:
        return parse(self.template)


@dataclass(frozen=True)
class Input:
    """The data and the server that an operation runs on."""

    label: str
    # Lua statements that add element `e` with the name `m` to `key`, and that run once after that.
    add: str = ""
    finish: str = ""
    elements: int = 1
    value_bytes: int = 64
    # A large input is one key for all requests. A small input has a key for each request.
    is_large: bool = False
    batch: int = BATCH
    options: str = ""
    subscribers: int = 0


@dataclass(frozen=True)
class Workload:
    """An operation on an input."""

    operation: Operation
    input: Input

    @property
    def name(self) -> str:
        arguments = (it for command in self.operation.commands() for it in command)
        keywords = " ".join(dict.fromkeys(it for it in arguments if it.isupper() and " " not in it))
        return ", ".join(it for it in (keywords, self.operation.note, self.input.label) if it)

    @property
    def batch(self) -> int:
        return 8 if self.operation.bulk and self.input.is_large else self.input.batch

    @property
    def keys(self) -> int:
        """The number of input keys. A bulk operation that consumes its input needs one each."""
        is_consumed = self.operation.bulk and self.operation.rebuild
        return self.batch if is_consumed or not self.input.is_large else 1

    def fill_script(self) -> str:
        """Lua statements that build input key number `i`."""
        size, uses_second = self.input.elements, "{o}" in self.operation.template
        return "\n".join(
            f"""do local key, v = '{prefix}:'..i, text({self.input.value_bytes})
            for e = {first}, {first + size - 1} do
                local m = string.format('m%05d', e) {self.input.add}
            end {self.input.finish} end"""
            for prefix, first in [("k", 0), ("o", size // 2)][: 1 + uses_second]
        )

    def encode(self, template: str, dump: bytes = b"") -> list[bytes]:
        """The requests of one batch, one item per operation."""
        commands, value, size = parse(template), "v" * self.input.value_bytes, self.input.elements
        encoded = []
        for i in range(self.batch):
            # The prime visits the elements of a large input once each, in a scattered order.
            key, e = i % self.keys, i * 7919 % size if self.input.is_large else size // 2
            names = {"k": f"k:{key}", "o": f"o:{key}", "d": f"d:{i}", "i": i, "new": f"n{i:05}"}
            names |= {"m": f"m{e:05}", "n": e, "id": f"{e + 1}-0", "v": value}
            filled = ([dump if it == "{dump}" else it.format_map(names) for it in c] for c in commands)
            encoded.append(b"".join(map(request, filled)))
        return encoded


def parse(template: str) -> list[list[str]]:
    return [shlex.split(command) for command in template.split(" ; ") if command]
