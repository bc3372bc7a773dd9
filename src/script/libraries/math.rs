//! Replacements for `math.random` and `math.randomseed`.

use crate::script::lua::{Frame, Outcome, Pushed, Raise};

/// Replaces functions of the library at `table`.
pub fn patch(frame: &mut Frame<'_>, table: usize) -> Pushed {
    frame.define(table, "random", random)?;
    frame.define(table, "randomseed", |frame| {
        let seed = frame.integer_argument(1)? as i32;
        frame.random().seed(seed);
        Ok(0)
    })
}

fn random(frame: &mut Frame<'_>) -> Outcome {
    let drawn = frame.random().next();
    let bound = |index| frame.integer_argument(index).map(|bound| f64::from(bound as i32));
    let (from, to) = match frame.top() {
        0 => {
            frame.push_number(drawn)?;
            return Ok(1);
        }
        1 => (1.0, bound(1)?),
        2 => (bound(1)?, bound(2)?),
        _ => return Err(Raise::here("wrong number of arguments")),
    };
    if from > to {
        return Err(Raise::argument(frame.top(), "interval is empty"));
    }
    frame.push_number((drawn * (to - from + 1.0)).floor() + from)?;
    Ok(1)
}
