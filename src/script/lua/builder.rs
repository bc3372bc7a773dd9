//! Building values while string arguments are borrowed, so that a decoder need not copy its input.

use std::ops::Deref;

use super::frame::{Frame, Pushed};
use super::native::Raise;

/// A frame that can remove only the values that were added through it.
pub struct Builder<'a, 'lua> {
    frame: &'a mut Frame<'lua>,
    /// The values up to this index stay on the stack.
    floor: usize,
}

impl<'lua> Frame<'lua> {
    /// The bytes of the first `N` arguments, and a builder for the results.
    ///
    /// # Errors
    /// If one of these arguments is neither a string nor a number.
    pub fn split_texts<const N: usize>(
        &mut self,
    ) -> Result<([&[u8]; N], Builder<'_, 'lua>), Raise> {
        (1..=N).try_for_each(|index| self.check_string(index))?;
        let texts = std::array::from_fn(|at| {
            let text: *const [u8] = self.text(at + 1);
            // SAFETY: the string stays on the stack while the frame is borrowed, because the
            // builder removes nothing up to its floor.
            unsafe { &*text }
        });
        Ok((texts, Builder { floor: self.top(), frame: self }))
    }
}

impl Builder<'_, '_> {
    /// As [`Frame::set_element`].
    #[inline]
    pub fn set_element(&mut self, table: usize, number: usize) -> Pushed {
        assert!(table > self.floor, "the table is one of the results");
        self.frame.set_element(table, number)
    }

    /// As [`Frame::set`].
    pub fn set(&mut self, table: usize) -> Pushed {
        assert!(table > self.floor, "the table is one of the results");
        self.frame.set(table)
    }

    /// Gives a table a new metatable in which `field` is true.
    pub fn mark(&mut self, table: usize, field: &str) -> Pushed {
        assert!(table > self.floor, "the table is one of the results");
        self.push_table(0, 1)?;
        let metatable = self.top();
        self.push_bool(true)?;
        self.frame.set_field(metatable, field)?;
        self.frame.set_metatable(table);
        Ok(())
    }

    /// Removes the latest result and returns it, if there is one and it is a number.
    pub fn pop_number(&mut self) -> Option<f64> {
        let top = self.top();
        let number = self.number(top).filter(|_| top > self.floor)?;
        self.frame.truncate(top - 1);
        Some(number)
    }
}

impl<'lua> Deref for Builder<'_, 'lua> {
    type Target = Frame<'lua>;

    fn deref(&self) -> &Frame<'lua> {
        self.frame
    }
}
