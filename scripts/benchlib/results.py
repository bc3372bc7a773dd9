"""Raw results on disk: one JSON file per section, each with the origin of its figures."""

import datetime
import json
import pathlib
from typing import Any

from .client import BenchError

# The commit, binary, machine, peers and scale of a measurement.
Origin = dict[str, Any]
# The sections of a page may differ only in these fields. The page names the commit of each.
BUILD_FIELDS = ("commit", "binary")


class Results:
    """The stored sections of one page."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory

    def load(self) -> dict[str, Any]:
        """Returns the records by section name. Raises if their origins differ."""
        records = {}
        for path in sorted(self.directory.glob("*.section.json")):
            try:
                record = json.loads(path.read_text())
                record["origin"], record["date"], record["rounds"], record["data"]
            except (ValueError, KeyError, TypeError) as error:
                raise BenchError(f"{path} is corrupt ({error!r}); delete it") from None
            records[path.name.removesuffix(".section.json")] = record
        for record in records.values():
            self.require_origin(records, record["origin"])
        return records

    def require_origin(self, records: dict[str, Any], origin: Origin) -> None:
        for name, record in records.items():
            for field, value in origin.items():
                stored = record["origin"].get(field)
                if field not in BUILD_FIELDS and stored != value:
                    raise BenchError(
                        f"section {name} in {self.directory} was measured with {field} {stored}, "
                        f"not {value}. A page cannot mix them; --fresh discards the stored results"
                    )

    def save(self, name: str, origin: Origin, rounds: int, data: Any) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        date = str(datetime.date.today())
        temporary = self.directory / f"{name}.tmp"
        temporary.write_text(
            json.dumps({"origin": origin, "date": date, "rounds": rounds, "data": data})
        )
        temporary.replace(self.directory / f"{name}.section.json")

    def clear(self) -> None:
        for path in self.directory.glob("*.section.json"):
            path.unlink()
