//! Transfer messages: the bus messages between the primaries of two shards that move slots. They
//! may be late, duplicated or lost.

use std::fmt;
use std::str::FromStr;

use crate::base::{ConfigEpoch, Slot};
use crate::shard::slots::{SlotLogId, TransferId};
use crate::shard::{ParseError, parse, parse_slot};

/// A message about an ownership transfer. `source` and `target` name logs, not nodes, so whichever
/// node leads that log answers, and no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferMessage {
    /// The source asks whether the target has acquired the slots. An undecided target aborts the
    /// transfer.
    Ask { id: TransferId, target: SlotLogId },
    /// The target's committed decision.
    Decided { id: TransferId, target: SlotLogId, is_acquired: bool },
    /// The target asks for [`TransferMessage::Closed`].
    AskClosed { source: SlotLogId },
    /// The source has closed all its transfers below this ID.
    Closed { lowest: TransferId },
    /// The target got SETSLOT NODE, and asks the source to release the slot.
    Request { slot: Slot, target: SlotLogId },
    /// The source has committed the release of the requested slot.
    Grant { id: TransferId, target: SlotLogId, slot: Slot, epoch: ConfigEpoch },
    /// The source has given the requested slot up already.
    Unowned { slot: Slot },
    /// The source still has keys in the requested slot.
    NotEmpty { slot: Slot },
}

impl fmt::Display for TransferMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TransferMessage::Ask { id, target } => write!(f, "ask {id} {target}"),
            TransferMessage::Decided { id, target, is_acquired } => {
                write!(f, "{} {id} {target}", if *is_acquired { "acquired" } else { "aborted" })
            }
            TransferMessage::AskClosed { source } => write!(f, "ask-closed {source}"),
            TransferMessage::Closed { lowest } => write!(f, "closed {lowest}"),
            TransferMessage::Request { slot, target } => write!(f, "request {slot} {target}"),
            TransferMessage::Grant { id, target, slot, epoch } => {
                write!(f, "grant {id} {target} {slot} {epoch}")
            }
            TransferMessage::Unowned { slot } => write!(f, "unowned {slot}"),
            TransferMessage::NotEmpty { slot } => write!(f, "not-empty {slot}"),
        }
    }
}

impl FromStr for TransferMessage {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<TransferMessage, ParseError> {
        let fields: Vec<&str> = text.splitn(6, ' ').collect();
        Ok(match fields[..] {
            ["ask", id, target] => TransferMessage::Ask { id: parse(id)?, target: parse(target)? },
            [outcome @ ("acquired" | "aborted"), id, target] => TransferMessage::Decided {
                id: parse(id)?,
                target: parse(target)?,
                is_acquired: outcome == "acquired",
            },
            ["ask-closed", source] => TransferMessage::AskClosed { source: parse(source)? },
            ["closed", lowest] => TransferMessage::Closed { lowest: parse(lowest)? },
            ["request", slot, target] => {
                TransferMessage::Request { slot: parse_slot(slot)?, target: parse(target)? }
            }
            ["grant", id, target, slot, epoch] => TransferMessage::Grant {
                id: parse(id)?,
                target: parse(target)?,
                slot: parse_slot(slot)?,
                epoch: ConfigEpoch(parse(epoch)?),
            },
            ["unowned", slot] => TransferMessage::Unowned { slot: parse_slot(slot)? },
            ["not-empty", slot] => TransferMessage::NotEmpty { slot: parse_slot(slot)? },
            _ => return Err(ParseError),
        })
    }
}
