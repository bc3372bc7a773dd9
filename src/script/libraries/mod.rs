//! The libraries that Redis adds to Lua, and replacements for some standard functions.

pub mod bits;
pub mod cjson;
pub mod cmsgpack;
pub mod load;
pub mod math;
pub mod os;
pub mod redis;
pub mod strings;
pub mod structs;

use super::lua::{Frame, Outcome, Pushed, Settings};

impl Frame<'_> {
    /// Sets a function of the library at `table`.
    fn define<F>(&mut self, table: usize, name: &str, function: F) -> Pushed
    where
        F: Fn(&mut Frame<'_>) -> Outcome + Copy,
    {
        self.push_function(function)?;
        self.set_field(table, name)
    }

    /// Sets string fields of the library at `table`.
    fn describe(&mut self, table: usize, texts: &[(&str, &str)]) -> Pushed {
        for (name, text) in texts {
            self.push_bytes(text.as_bytes())?;
            self.set_field(table, name)?;
        }
        Ok(())
    }
}

/// Changes one of the settings that a library's functions share.
fn change(settings: &Settings, index: usize, value: i32) {
    let mut values = settings.get();
    values[index] = value;
    settings.set(values);
}
