//! The outcome table: what happens to a part whose node does not answer it.

use crate::commands::Registered;
use crate::spec::{Flags, Merge, Route};

/// The property of a part that decides its outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Class {
    /// It may run twice.
    Read,
    /// It must run at most once, and before the client's later writes.
    Write,
    /// PUBLISH, which promises no delivery.
    Publish,
    /// It may rightly go unanswered for a long time.
    Blocking,
    Subscribe,
    Unsubscribe,
    /// It concerns the client's session on one node, as a subscriber's PING does.
    Session,
    /// Its request's reply can do without it.
    #[default]
    Optional,
}

impl Class {
    #[inline]
    pub fn of(command: &Registered) -> Class {
        Class::with_flags(command, command.flags)
    }

    /// The class of a request that has only these of its command's flags.
    #[inline]
    pub fn with_flags(command: &Registered, flags: Flags) -> Class {
        match command.route {
            _ if flags.contains(Flags::BLOCKING) => Class::Blocking,
            _ if flags.contains(Flags::READONLY) => Class::Read,
            _ if flags.intersects(Flags::WRITE | Flags::HAS_EFFECT) => Class::Write,
            Route::Any if flags.contains(Flags::MAY_REPLICATE) => Class::Publish,
            Route::Any
            | Route::EveryNode
            | Route::ClientId
            | Route::ChannelOwners(_)
            | Route::AllShards(Merge::Elements)
            | Route::Info
            | Route::Home
            | Route::Watch => Class::Read,
            Route::Answering(merge) if merge != Merge::Any => Class::Read,
            Route::Wait => Class::Blocking,
            Route::Subscribe => Class::Subscribe,
            Route::Unsubscribe => Class::Unsubscribe,
            Route::Ping
            | Route::Session
            | Route::Monitor
            | Route::Reset
            | Route::Tracking
            | Route::TrackingState
            | Route::Caching => Class::Session,
            _ => Class::Write,
        }
    }

    /// Whether other clients can notice that the part has run.
    #[inline]
    pub fn has_effect(self) -> bool {
        matches!(self, Class::Write | Class::Publish | Class::Blocking)
    }
}

/// The reason why a part has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// It has not run, and has waited for its node for as long as it may.
    Unavailable,
    /// It is in flight to a silent node. The link stays open.
    Silent,
    /// It was in flight on a trunk that is lost.
    Lost,
    /// It was in flight on a link that its node has closed.
    Closed,
}

/// The further facts on which an outcome depends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    /// `gateway-outage-timeout` is not zero.
    pub contains_outages: bool,
    /// The part waits for an ordinary failover, so also for a silent node until that is suspected.
    pub is_patient: bool,
    /// Another node can run the part.
    pub can_move: bool,
    /// The part has not been repeated, and a second run cannot see a later write of its client.
    pub can_repeat: bool,
    /// The connection can do without the subscriptions on the part's link: there are none, or the
    /// router restores them.
    pub can_spare_link: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Wait,
    /// Send it again, to its node or to the one that takes over.
    Retry,
    Skip,
    /// Reply with an error that says that the part has had no effect.
    Fail,
    /// Reply NOACK: the part may have run, or may still run.
    Unknown,
    /// Reply that no subscriber has received the message.
    Undelivered,
    /// Count the change of subscriptions as made. The router makes it on that node later.
    Confirm,
    Close,
}

pub(super) fn outcome(class: Class, event: Event, situation: Situation) -> Outcome {
    let Situation { contains_outages, is_patient, can_move, can_repeat, can_spare_link } =
        situation;
    match (class, event) {
        (Class::Optional, _) => Outcome::Skip,
        (_, Event::Closed) => Outcome::Close,
        (_, Event::Unavailable) if can_move => Outcome::Retry,
        (Class::Subscribe | Class::Unsubscribe, Event::Unavailable)
            if contains_outages && can_spare_link =>
        {
            Outcome::Confirm
        }
        // Libraries subscribe again after a closed connection, but not after an error.
        (Class::Subscribe, Event::Unavailable) => Outcome::Close,
        (_, Event::Unavailable) => Outcome::Fail,
        (Class::Blocking, Event::Silent) => Outcome::Wait,
        (_, Event::Silent) if !contains_outages => Outcome::Wait,
        (Class::Read | Class::Write, Event::Silent) if is_patient => Outcome::Wait,
        (Class::Read, _) if can_repeat => Outcome::Retry,
        _ if !contains_outages => Outcome::Close,
        (Class::Read, _) => Outcome::Fail,
        (Class::Write, _) => Outcome::Unknown,
        (Class::Publish, _) => Outcome::Undelivered,
        (Class::Subscribe | Class::Unsubscribe, _) if !can_spare_link => Outcome::Close,
        (Class::Subscribe, _) if can_move && can_repeat => Outcome::Retry,
        (Class::Subscribe | Class::Unsubscribe, _) => Outcome::Confirm,
        (Class::Blocking | Class::Session, _) => Outcome::Close,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Table;

    /// A new command fails this test, so that its author decides whether it may run twice.
    #[test]
    fn only_these_forwarded_commands_are_reads_without_being_read_only() {
        let is_listed = |command: &&Registered| {
            Class::of(command) == Class::Read
                && !command.flags.contains(Flags::READONLY)
                && !matches!(command.route, Route::Home | Route::Info | Route::Answering(_))
        };
        let mut names: Vec<_> =
            Table::get().all().iter().filter(is_listed).map(|it| it.spec.name).collect();
        names.sort_unstable();
        assert_eq!(
            names.join(" "),
            "acl|dryrun acl|getuser acl|list acl|log acl|users client|id client|list \
             config|get function|dump function|list function|stats lastsave latency|doctor \
             latency|graph latency|history latency|latest memory|doctor memory|malloc-stats \
             memory|stats module|list pfselftest pubsub|channels pubsub|numpat pubsub|numsub \
             pubsub|shardchannels pubsub|shardnumsub role script|show time watch"
        );
    }
}
