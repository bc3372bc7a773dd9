//! The slot map as rows of shaded characters.

use ratatui::style::{Color, Stylize};
use ratatui::text::{Line, Span};

use super::format;
use super::model::{Measure, Mode, Overview, Shard};
use crate::base::Slot;

const SHADES: [&str; 9] = ["·", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"];
const COLORS: [Color; 5] = [Color::Cyan, Color::Magenta, Color::Green, Color::Blue, Color::Yellow];
/// The width of the left margin, which shows the slot numbers.
const MARGIN: usize = 6;

/// The measure by which the map is shaded.
#[derive(Clone, Copy, Default)]
pub(super) enum Shading {
    #[default]
    Keys,
    Bytes,
    Load,
}

impl Shading {
    pub(super) fn next(self) -> Shading {
        match self {
            Shading::Keys => Shading::Bytes,
            Shading::Bytes => Shading::Load,
            Shading::Load => Shading::Keys,
        }
    }

    fn of(self, overview: &Overview) -> (&'static str, Option<&Measure>, fn(u64) -> String) {
        let slots = &overview.slots;
        match self {
            Shading::Keys => ("keys", slots.keys.as_ref(), format::count),
            Shading::Bytes => ("bytes", slots.bytes.as_ref(), format::bytes),
            Shading::Load => {
                ("load", slots.load.as_ref(), |it| format!("{}/s", format::micros(it as f64)))
            }
        }
    }
}

pub(super) fn map(
    overview: &Overview,
    shading: Shading,
    width: usize,
    height: usize,
) -> Vec<Line<'static>> {
    if overview.mode != Mode::Cluster {
        return vec!["Only a cluster has slots.".into()];
    }
    let (name, measure, show) = shading.of(overview);
    // Powers of two, so that each character stands for the same number of whole cells.
    let floor = |count: usize| 1_usize << count.max(1).ilog2();
    let columns = floor(width.saturating_sub(MARGIN)).min(128);
    let characters = (columns * floor(height / 2)).min(Slot::COUNT / Measure::SLOTS_PER_CELL);
    let slots = Slot::COUNT / characters;
    let cells = measure.map_or(&[][..], |measure| measure.cells.as_slice());
    let sum = |part: &[u64]| part.iter().copied().fold(0, u64::saturating_add);
    let values: Vec<u64> = cells.chunks(slots / Measure::SLOTS_PER_CELL).map(sum).collect();
    let highest = values.iter().copied().max().unwrap_or(0);
    let owners = owners(overview);
    let character = |index: usize| {
        let share = values.get(index).map_or(0.0, |value| *value as f64 / highest.max(1) as f64);
        let owners = &owners[index * slots..][..slots];
        match owners.iter().min().copied().flatten().and(owners[slots / 2]) {
            Some(shard) if is_down(&overview.shards[shard]) => "?".red().bold(),
            Some(shard) => SHADES[(share * 8.0).ceil() as usize].fg(COLORS[shard % COLORS.len()]),
            None => "x".red().bold(),
        }
    };
    let title = match measure {
        Some(_) => format!(": {slots} slots per character, up to {}", show(highest)),
        None => ": no node reports this measure yet".to_owned(),
    };
    let mut lines = vec![Line::from(vec![format!("Slots by {name}").bold(), title.into()])];
    for start in (0..characters).step_by(columns) {
        let label = format!("{:>5} ", start * slots).dim();
        lines.push([label].into_iter().chain((start..start + columns).map(character)).collect());
    }
    let top = measure.iter().flat_map(|measure| &measure.top);
    let top: Vec<String> = top.map(|(slot, value)| format!("{slot} ({})", show(*value))).collect();
    if !top.is_empty() {
        lines.push(Line::from(vec!["Heaviest: ".bold(), top.join(", ").into()]));
    }
    lines.push(Line::default());
    lines.extend(legend(overview, &owners));
    lines
}

fn is_down(shard: &Shard) -> bool {
    shard.nodes.first().is_some_and(|primary| primary.state == "down")
}

/// The index of the shard that owns each slot.
fn owners(overview: &Overview) -> Vec<Option<usize>> {
    let mut owners = vec![None; Slot::COUNT];
    for (index, shard) in overview.shards.iter().enumerate() {
        for (first, last) in &shard.ranges {
            let range = owners.get_mut(usize::from(*first)..=usize::from(*last));
            range.unwrap_or_default().fill(Some(index));
        }
    }
    owners
}

fn legend(overview: &Overview, owners: &[Option<usize>]) -> Vec<Line<'static>> {
    let count = |shard: Option<usize>| owners.iter().filter(|owner| **owner == shard).count();
    let mut lines = Vec::new();
    if count(None) > 0 {
        lines.push(format!("x {} slots have no owner", count(None)).red().into());
    }
    for (index, shard) in overview.shards.iter().enumerate() {
        let Some(primary) = shard.nodes.first().filter(|_| !shard.ranges.is_empty()) else {
            continue;
        };
        let slots = count(Some(index));
        let ranges = format::ranges(&shard.ranges);
        let text = format!("{:<22} {slots:>5} slots  {ranges}", primary.address);
        let symbol =
            if is_down(shard) { "? ".red() } else { "█ ".fg(COLORS[index % COLORS.len()]) };
        lines.push(Line::from(vec![symbol, Span::raw(text)]));
    }
    lines
}
