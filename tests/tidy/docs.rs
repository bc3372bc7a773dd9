//! Links and paths in Markdown pages: each must name a file, directory or heading that exists.

use std::collections::BTreeSet;
use std::fs;

use crate::{repository_files, root};

/// The names of the repository's top-level directories that pages refer to.
const TOP_LEVEL: &[&str] = &["src", "tests", "benches", "scripts", "docs", "configs", ".ci"];

/// The lines of a page outside its fenced code blocks, with their numbers.
fn prose_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        !is_fenced && !is_fence
    })
}

/// The anchors that GitHub derives from a page's headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let anchor = |heading: &str| {
        let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    let headings = prose_lines(text).filter(|(_, line)| line.starts_with('#'));
    headings.map(|(_, line)| anchor(line.trim_start_matches('#'))).collect()
}

/// The targets of a line's links, without those on the web.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let targets = line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://") && !target.contains(' '))
}

/// The code spans of a line that look like paths in the repository.
fn paths(line: &str) -> impl Iterator<Item = &str> {
    let spans = line.split('`').skip(1).step_by(2).filter_map(|span| span.split(' ').next());
    spans.filter(|span| {
        let is_plain = span.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
        let is_rooted = span.split_once('/').is_some_and(|(top, _)| TOP_LEVEL.contains(&top));
        let is_module = span.ends_with(".rs") || span.ends_with('/');
        is_plain && span.starts_with(char::is_alphabetic) && (is_rooted || is_module)
    })
}

/// Whether `path` names one of `files` or a directory of them. A page may omit leading directories.
fn exists(path: &str, files: &[String]) -> bool {
    let path = format!("/{}/", path.trim_end_matches('/'));
    files.iter().any(|file| format!("/{file}/").contains(&path))
}

fn is_valid_link(page: &str, text: &str, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    if file.is_empty() {
        return anchors(text).contains(anchor);
    }
    let target = root().join(page).with_file_name(file);
    let has_anchor = || fs::read_to_string(&target).is_ok_and(|it| anchors(&it).contains(anchor));
    target.exists() && (anchor.is_empty() || has_anchor())
}

fn broken_references(page: &str, text: &str, files: &[String]) -> Vec<String> {
    let mut broken = Vec::new();
    for (number, line) in prose_lines(text) {
        let links = links(line).filter(|link| !is_valid_link(page, text, link));
        let paths = paths(line).filter(|path| !exists(path, files));
        broken.extend(links.chain(paths).map(|target| format!("{page}:{number}: {target}")));
    }
    broken
}

#[test]
fn every_link_and_path_in_the_docs_exists() {
    let files = repository_files();
    let pages = files.iter().filter(|file| file.ends_with(".md"));
    let read = |page: &str| fs::read_to_string(root().join(page)).unwrap();
    let broken: Vec<String> =
        pages.flat_map(|page| broken_references(page, &read(page), &files)).collect();
    assert!(broken.is_empty(), "{} broken references\n{}", broken.len(), broken.join("\n"));
}

#[test]
fn broken_links_and_paths_are_found() {
    let files = ["src/base/rng.rs".to_owned()];
    let broken = |text: &str| broken_references("docs/page.md", text, &files).len();
    assert_eq!(
        broken("# A `b`, c\n[x](#a-b-c) [y](../README.md#limits) [z](https://a.example)"),
        0
    );
    assert_eq!(broken("[x](#missing) [y](missing.md) [z](../README.md#missing)"), 3);
    assert_eq!(broken("`src/base/rng.rs` `base/` `rng.rs` `src/base` `/etc/` `bytes/s`"), 0);
    assert_eq!(broken("`src/rng.rs` `ase/` `other.rs` `scripts/gone --flag`"), 4);
    assert_eq!(broken("```\n`other.rs`\n```"), 0);
}

#[test]
fn summary_lists_every_page() {
    let read = |page: &str| fs::read_to_string(root().join(page)).unwrap();
    let summary = read("docs/SUMMARY.md");
    let files = repository_files();
    let listed: BTreeSet<_> = summary.lines().flat_map(links).chain(["SUMMARY.md"]).collect();
    let pages = files.iter().filter_map(|file| file.strip_prefix("docs/"));
    let missing: Vec<_> = pages.filter(|it| it.ends_with(".md") && !listed.contains(it)).collect();
    assert!(missing.is_empty(), "docs/SUMMARY.md lacks {missing:?}");
}
