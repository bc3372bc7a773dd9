//! The table `os`, which has only `clock`.

use crate::script::lua::{Frame, Pushed};

/// Pushes the table.
pub fn push(frame: &mut Frame<'_>) -> Pushed {
    frame.push_table(0, 1)?;
    let table = frame.top();
    frame.define(table, "clock", |frame| {
        let seconds = frame.host().clock().as_secs_f64();
        frame.push_number(seconds)?;
        Ok(1)
    })
}
