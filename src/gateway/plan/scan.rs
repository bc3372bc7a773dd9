//! The planning of SCAN, which goes to the owner of its cursor's slot.

use super::{Call, Planned, Planner};
use crate::commands::gateway::cursor::{Cursor, Forms};
use crate::commands::scan::read_cursor;
use crate::gateway::part::{Payload, Target};
use crate::gateway::reply::Reply;
use crate::gateway::round::Kind;
use crate::resp::Encoder;
use crate::spec::CmdResult;

impl Planner<'_, '_> {
    /// Forwards the cursor in its wide form, so that the primary finds the same slot in it,
    /// whatever its release and its view.
    pub(super) fn scan(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        let forms = if call.is_step() { Forms::Wide } else { Forms::of(&self.layout.view) };
        let cursor = Cursor::read(read_cursor(call.request.arg(1))?, forms);
        let forwarded = cursor.forwarded(forms).to_string();
        let mut encoded = Encoder::default();
        encoded.array(call.request.len());
        for (at, arg) in call.request.args().enumerate() {
            encoded.bulk(if at == 1 { forwarded.as_bytes() } else { arg });
        }
        let part = (Target::Slot(cursor.slot), Payload::Encoded(encoded.into_bytes()));
        Ok(self.add((Kind::Alone, call.nature()), Reply::Relayed, [part]))
    }
}
