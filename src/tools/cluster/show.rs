//! What people and machines see: lines, colours, questions, progress, JSON.

use std::io::{self, BufRead, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use console::{Alignment, Style, style};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use serde::Serialize;

use super::error::ToolError;
use crate::base::error::with_causes;

/// What is over before the first of these is not shown.
const TICK: Duration = Duration::from_millis(500);

/// Whether the one JSON value is out.
static ANSWERED: AtomicBool = AtomicBool::new(false);

/// Who reads, and who answers questions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Show {
    /// Nothing is printed but one JSON value at the end.
    pub json: bool,
    /// All questions are answered with yes.
    pub yes: bool,
}

impl Show {
    /// A line for people.
    pub(super) fn say(self, line: impl AsRef<str>) {
        if !self.json {
            println!("{}", line.as_ref());
        }
    }

    /// The answer for machines: a value of its own, on one line.
    ///
    /// # Errors
    /// If it cannot be written as JSON.
    pub(super) fn result(self, result: &impl Serialize) -> Result<(), ToolError> {
        if self.json {
            ANSWERED.store(true, Ordering::Relaxed);
            let text = serde_json::to_string(result);
            println!("{}", text.map_err(|error| ToolError::Failed(error.to_string()))?);
        }
        Ok(())
    }

    /// Says what has gone wrong; machines are told as well, unless they have their answer.
    pub(super) fn failure(self, error: &ToolError) {
        eprintln!("redpoll cluster: {}", with_causes(error));
        if let Some(hint) = error.hint() {
            eprintln!("{hint}");
        }
        if self.json && !ANSWERED.load(Ordering::Relaxed) {
            println!("{}", serde_json::json!({ "error": with_causes(error) }));
        }
    }

    /// Asks whether to go on.
    ///
    /// # Errors
    /// [`ToolError::Declined`] unless the answer is yes.
    pub(super) fn confirm(self, question: &str) -> Result<(), ToolError> {
        if self.yes {
            return Ok(());
        }
        eprint!("{question} (yes/no) ");
        let _ = io::stderr().flush();
        let mut answer = String::new();
        let read = io::stdin().lock().read_line(&mut answer);
        match (read, answer.trim().to_lowercase().as_str()) {
            (Ok(_), "yes" | "y") => Ok(()),
            _ => Err(ToolError::Declined),
        }
    }

    /// A bar for something of `length` steps; it is there on a terminal only, and not for what is
    /// over within a moment.
    pub(super) fn progress(self, what: &str, length: u64) -> ProgressBar {
        let template = "{prefix} {bar:30} {pos}/{len} {msg} {eta_precise}";
        let style = ProgressStyle::with_template(template).expect("a valid template");
        let target = match self.json {
            true => ProgressDrawTarget::hidden(),
            false => ProgressDrawTarget::stderr_with_hz(5),
        };
        let bar = ProgressBar::with_draw_target(Some(length), target).with_style(style);
        bar.set_prefix(what.to_owned());
        bar.enable_steady_tick(TICK);
        // Whatever ends it, an error has the line to itself.
        bar.with_finish(ProgressFinish::AndClear)
    }

    /// A sign of life for something whose length nobody knows, under the rules of
    /// [`Show::progress`].
    pub(super) fn waiting(self, what: &str) -> ProgressBar {
        let bar = self.progress(what, 0);
        let template = "{prefix} {spinner} {elapsed}";
        bar.set_style(ProgressStyle::with_template(template).expect("a valid template"));
        bar
    }
}

/// `[OK]` and the like, coloured on a terminal.
pub(super) fn good(text: &str) -> String {
    marked("[OK]", Style::new().green(), text)
}

pub(super) fn bad(text: &str) -> String {
    marked("[ERR]", Style::new().red(), text)
}

pub(super) fn warning(text: &str) -> String {
    marked("[WARNING]", Style::new().yellow(), text)
}

fn marked(mark: &str, how: Style, text: &str) -> String {
    format!("{} {text}", how.apply_to(mark))
}

pub(super) fn heading(text: &str) -> String {
    style(text).bold().to_string()
}

/// Rows under each other, each column as wide as its widest cell; numbers to the right.
pub(super) fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| console::measure_text_width(&row[column]));
        cells.chain([head[column].len()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    // `3.70 MiB` is one as well, and nothing may stand for one.
    let number = |cell: &str| {
        let word = cell.split(' ').next().unwrap_or_default();
        word.is_empty() || word.parse::<f64>().is_ok()
    };
    let is_number = |column: usize| !rows.is_empty() && rows.iter().all(|row| number(&row[column]));
    let line = |cells: &[String]| {
        let cells = cells.iter().enumerate().map(|(column, cell)| {
            let align = if is_number(column) { Alignment::Right } else { Alignment::Left };
            console::pad_str(cell, widths[column], align, None)
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    let head: Vec<String> = head.iter().map(ToString::to_string).collect();
    let mut lines = vec![heading(&line(&head))];
    lines.extend(rows.iter().map(|row| line(row)));
    lines.join("\n")
}

/// Bytes as people say them.
pub(super) fn bytes(count: u64) -> String {
    indicatif::BinaryBytes(count).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_stand_under_each_other() {
        let rows = [["a:1", "7"], ["long:22", "1234"]].map(|row| row.map(String::from).to_vec());
        let table = console::strip_ansi_codes(&table(&["node", "keys"], &rows)).into_owned();
        assert_eq!(table, "node     keys\na:1         7\nlong:22  1234");
    }

    #[test]
    fn a_cell_may_be_wider_than_a_format_width() {
        let table = table(&["slots", "keys"], &[vec!["x".repeat(70_000), "1".to_owned()]]);
        assert!(table.lines().all(|line| console::measure_text_width(line) == 70_006));
    }
}
