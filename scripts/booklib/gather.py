"""Gathers the manual's pages, and the files that they link to, in a directory for mdBook.

The directory has the layout of the repository, so relative links keep their meaning. A linked text
file or directory gets a page, because a browser would download the one and cannot show the other.
"""

import os
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

SUMMARY = Path("docs/SUMMARY.md")
IMAGES = {".jpg", ".png", ".svg"}
LANGUAGES = {".json": "json", ".service": "ini", ".yaml": "yaml", ".yml": "yaml"}
# Code blocks and code spans match first, so that their content is not taken for a link.
CODE_OR_LINK = re.compile(
    r"(?P<ticks>`+).*?(?<!`)(?P=ticks)(?!`)|\]\((?P<path>[^\s():#]+)(?=[)#])", re.DOTALL
)


def map_links(page: Path, directory: Path, replace: Callable[[Path], Path]) -> str:
    """The text of `page`, with each link's target replaced and made relative to `directory`."""

    def rewrite(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = Path(os.path.relpath(page.parent / match["path"]))
        return "](" + os.path.relpath(replace(target), directory)

    return CODE_OR_LINK.sub(rewrite, page.read_text("utf-8"))


def file_page(path: Path) -> str:
    text = path.read_text("utf-8").rstrip()
    fence = "```" + max(re.findall("`*", text), key=len)
    return (
        f'# `{path}`\n\n<a href="{path.name}" download>Download this file</a>\n\n'
        f"{fence}{LANGUAGES.get(path.suffix, 'text')}\n{text}\n{fence}\n"
    )


class Book:
    """The source directory of the site."""

    def __init__(self, root: Path) -> None:
        self.root = root
        # The page that shows each path of the repository.
        self.pages: dict[Path, Path] = {}
        self.listed = {SUMMARY}

    def destination(self, path: Path) -> Path:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        return self.root / path

    def add(self, path: Path) -> Path:
        """Adds a path and all that it links to. Returns the target for links to that path."""
        if not path.exists() or ".." in path.parts:
            return path  # The check of the built site reports the link.
        if path.is_file() and path.suffix != ".md":
            shutil.copyfile(path, self.destination(path))
        if path.suffix in IMAGES:
            return path
        if path not in self.pages:
            self.pages[path] = path if path.suffix == ".md" else Path(f"{path}.md")
            self.destination(self.pages[path]).write_text(self.page_text(path), "utf-8")
        return self.pages[path]

    def add_listed(self, path: Path) -> Path:
        self.listed.add(path)
        return self.add(path)

    def page_text(self, path: Path) -> str:
        if path.suffix == ".md":
            return map_links(path, path.parent, self.add)
        if path.is_file():
            return file_page(path)
        entries = (entry for entry in sorted(path.iterdir()) if entry.name != "__pycache__")
        links = (f"- [{it.name}]({self.add(it).relative_to(path.parent)})\n" for it in entries)
        return f"# `{path}/`\n\n" + "".join(links)


def main() -> None:
    book = Book(Path(sys.argv[1]))
    summary = map_links(SUMMARY, Path(), book.add_listed)
    problems = [f"{path} does not exist" for path in book.listed if not path.exists()]
    problems += [f"{path} is not listed" for path in set(SUMMARY.parent.rglob("*.md")) - book.listed]
    if problems:
        sys.exit("\n".join(f"{SUMMARY}: {problem}" for problem in sorted(problems)))
    # mdBook builds only the pages that its summary lists.
    summary += "\n# Appendix\n\n- [Linked files]()\n"
    for path in sorted(book.pages.keys() - book.listed):
        summary += f"  - [{path}]({book.pages[path]})\n"
    book.destination(Path(SUMMARY.name)).write_text(summary, "utf-8")


if __name__ == "__main__":
    main()
