//! Atomic slot migrations, as a node lists them.

use super::reply::{field, lossy, number};
use super::{Link, ToolError, ranges};
use crate::base::SlotSet;
use crate::resp::Value;

/// An entry of CLUSTER GETSLOTMIGRATIONS, or of Redis 8.4's CLUSTER MIGRATION STATUS.
pub struct Job(Value);

impl Job {
    /// All jobs that a node remembers, newest first.
    ///
    /// # Errors
    /// If it does not answer, or lacks CLUSTER GETSLOTMIGRATIONS.
    pub fn list(link: &mut Link) -> Result<Vec<Job>, ToolError> {
        Ok(Job::all(&link.ask(&["CLUSTER", "GETSLOTMIGRATIONS"])?).collect())
    }

    /// The jobs in a reply to either command.
    pub fn all(reply: &Value) -> impl Iterator<Item = Job> {
        reply.items().unwrap_or_default().iter().cloned().map(Job)
    }

    /// A field by its name in Valkey; empty if the server does not report it.
    pub fn text(&self, name: &str) -> String {
        let in_redis = match name {
            "slot_ranges" => "slots",
            "target_node" => "dest",
            "message" => "last_error",
            _ => name,
        };
        field(&self.0, name).or_else(|| field(&self.0, in_redis)).map(lossy).unwrap_or_default()
    }

    /// A numeric field; `None` if the server does not report it.
    pub fn number(&self, name: &str) -> Option<u64> {
        number(&self.0, name)
    }

    pub fn is_export(&self) -> bool {
        matches!(self.text("operation").to_lowercase().as_str(), "export" | "migrate")
    }

    pub fn is_over(&self) -> bool {
        ["success", "completed", "failed", "cancelled", "canceled"].contains(&&*self.text("state"))
    }

    pub fn is_paused(&self) -> bool {
        self.number("halted") == Some(1)
    }

    pub fn slots(&self) -> SlotSet {
        ranges::parse(&self.text("slot_ranges").replace(' ', ",")).unwrap_or_default()
    }
}
