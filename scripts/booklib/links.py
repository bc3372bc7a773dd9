"""Checks a built site: each link and anchor must exist, and no page may load from another host."""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    """The anchors of an HTML file, and its references as pairs of a tag and a URL."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.path = path
        self.anchors: set[str] = set()
        self.references: set[tuple[str, str]] = set()
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.references.add((tag, value))


class Site:
    """The HTML files under a directory."""

    def __init__(self, root: Path) -> None:
        self.root = root.resolve()
        self.pages = {path: Page(path) for path in sorted(self.root.rglob("*.html"))}

    def problem(self, page: Page, tag: str, reference: str) -> str | None:
        url = urlsplit(reference)
        if url.scheme or url.netloc:
            return None if tag == "a" else "is loaded from another host"
        target = (page.path.parent / unquote(url.path)).resolve() if url.path else page.path
        if not target.is_relative_to(self.root) or not target.is_file():
            return "no such file"
        anchors = self.pages[target].anchors if target in self.pages else set()
        return "no such anchor" if url.fragment and unquote(url.fragment) not in anchors else None


def main() -> None:
    site = Site(Path(sys.argv[1]))
    problems = [
        f"{path.relative_to(site.root)}: {reference}: {problem}"
        for path, page in site.pages.items()
        for tag, reference in sorted(page.references)
        if (problem := site.problem(page, tag, reference))
    ]
    if problems:
        sys.exit("\n".join([*problems, f"broken links in {site.root}: {len(problems)}"]))


if __name__ == "__main__":
    main()
