//! The assignment of a value to a path of an existing document, for JSON.SET, MSET and MERGE.

use super::array::OUT_OF_RANGE;
use super::edit::Edit;
use super::remove::outermost;
use crate::spec::{CmdError, CmdResult};
use crate::types::json::{Json, JsonType, Location, Match, Node, Path};

const INDEFINITE: CmdError =
    CmdError::text("ERR only a path of single names and indexes can add a member");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Set,
    /// NX.
    SetIfMissing,
    /// XX.
    SetIfPresent,
    Merge,
}

/// What it takes to revert an assignment other than a merge.
pub(super) enum Undo {
    /// The former values.
    Restore(Vec<Location>, Vec<Node>),
    /// The object that has got a member, which is its last.
    RemoveMember(Location),
}

impl Undo {
    pub fn apply(self, root: &mut Node) {
        match self {
            Undo::Restore(locations, mut values) => {
                root.visit(&locations, |index, node| std::mem::swap(node, &mut values[index]));
            }
            Undo::RemoveMember(object) => root.visit(&[object], |_, node| {
                node.take_child(node.value().child_count() - 1);
            }),
        }
    }
}

/// Replaces the matches, or else adds the member that the path names. `None` if it changes nothing,
/// because the mode forbids that or the member's object is missing.
pub(super) fn assign(
    root: &mut Node,
    edit: &mut Edit<'_>,
    (path, value): (&Path, &Json<'_>),
    mode: Mode,
) -> CmdResult<Option<Undo>> {
    edit.source.require_of_valkey(path.is_definite())?;
    let matches = edit.select(path, root)?;
    if !path.is_definite()
        && (mode == Mode::SetIfMissing || (matches.is_empty() && mode != Mode::SetIfPresent))
    {
        return Err(INDEFINITE);
    }
    match (mode, matches.is_empty()) {
        (Mode::SetIfMissing, false) | (Mode::SetIfPresent, true) => return Ok(None),
        (_, true) => return add_member(root, edit, path, value),
        (_, false) => {}
    }
    if mode == Mode::Merge {
        admit_merge(edit, &matches, value)?;
        let locations: Vec<_> = matches.into_iter().map(|it| it.location).collect();
        root.visit(&locations, |_, node| node.merge(value.value()));
        return Ok(Some(Undo::Restore(Vec::new(), Vec::new())));
    }
    for found in &matches {
        let added_len = value.text().len().saturating_sub(found.value.text_len());
        edit.admit(value, found.location.len(), added_len)?;
    }
    let locations = outermost(matches);
    let mut values: Vec<_> = locations.iter().map(|_| Node::new(value.value())).collect();
    root.visit(&locations, |index, node| std::mem::swap(node, &mut values[index]));
    Ok(Some(Undo::Restore(locations, values)))
}

/// Checks that the patch may be merged into all matches. A merge adds at most the patch's length,
/// so the results are measured only if that much does not fit.
fn admit_merge(edit: &mut Edit<'_>, matches: &[Match<'_>], patch: &Json<'_>) -> CmdResult<()> {
    let patch_len = patch.text().len();
    let is_measured =
        !edit.has_room_for(patch_len.saturating_mul(matches.len())) && !has_overlap(matches);
    for found in matches {
        let added_len = if is_measured {
            // A patch of nulls adds nothing, but its length must still bound the work.
            let len = found.value.merged_len(patch.value()).max(patch_len);
            len.saturating_sub(found.value.text_len())
        } else {
            patch_len
        };
        edit.admit(patch, found.location.len(), added_len)?;
    }
    Ok(())
}

/// Whether a match repeats or contains another, so that one merge changes the target of another.
fn has_overlap(matches: &[Match<'_>]) -> bool {
    let mut locations: Vec<&[u32]> = matches.iter().map(|it| &it.location[..]).collect();
    locations.sort_unstable();
    locations.array_windows().any(|[outer, inner]| inner.starts_with(outer))
}

fn add_member(
    root: &mut Node,
    edit: &mut Edit<'_>,
    path: &Path,
    value: &Json<'_>,
) -> CmdResult<Option<Undo>> {
    let Some((object, name)) = new_member(root, edit, path)? else { return Ok(None) };
    edit.admit(value, object.len() + 1, name.len() + value.text().len() + r#","":"#.len())?;
    root.visit(std::slice::from_ref(&object), |_, node| node.add_member(name, value.value()));
    Ok(Some(Undo::RemoveMember(object)))
}

/// The object and the name of the member that a definite path without a match can add.
fn new_member<'p>(
    root: &Node,
    edit: &mut Edit<'_>,
    path: &'p Path,
) -> CmdResult<Option<(Location, &'p [u8])>> {
    let name = path.last_name().ok_or(OUT_OF_RANGE)?;
    let parent = path.select_parents(root.value(), &mut edit.budget)?.pop();
    Ok(parent.filter(|it| it.value.kind() == JsonType::Object).map(|it| (it.location, name)))
}

/// The values that an assignment replaces, or the member that it adds, as definite paths. Each
/// path's mode permits only that.
pub(super) type Targets = Vec<(Path, Mode)>;

/// The targets of [`assign`] with [`Mode::Set`].
pub(super) fn targets(root: &Node, edit: &mut Edit<'_>, path: &Path) -> CmdResult<Targets> {
    let locations = outermost(edit.select(path, root)?);
    if !locations.is_empty() {
        let paths = locations.iter().filter_map(|it| Path::of_location(root.value(), it, None));
        return Ok(paths.map(|path| (path, Mode::SetIfPresent)).collect());
    }
    if !path.is_definite() {
        return Err(INDEFINITE);
    }
    let added = new_member(root, edit, path)?
        .and_then(|(object, name)| Path::of_location(root.value(), &object, Some(name)));
    Ok(added.map(|path| (path, Mode::SetIfMissing)).into_iter().collect())
}
