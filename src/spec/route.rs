//! Gateway routes: the nodes that run a command for a gateway client, and how their replies merge.

use super::{CommandSpec, Flags};

/// How the gateway runs a command. The *first primary* is the owner of the lowest assigned slot,
/// and the *home session* is the client's session on the gateway's own node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// On the owner of its keys' slot.
    Keys,
    /// As one request for each slot of its keys.
    Split(Merge),
    /// On every primary with slots.
    AllShards(Merge),
    /// On the first primary.
    First,
    /// In the home session, because any node can answer it.
    Home,
    /// In the home session, because it uses the connection's own state.
    Session,
    /// It has no effect, and the reply is OK.
    Ignored,
    /// The gateway rejects it, because it concerns one node and must be sent to that node's port.
    Refused,
    /// In the home session. If the client has subscriptions, on a node that holds them, so that the
    /// reply follows that node's earlier messages.
    Ping,
    Reset,
    Info,
    /// On the owner of the cursor's slot.
    Scan,
    /// On every node to which the client has written.
    Wait,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Subscribe,
    Unsubscribe,
    Tracking,
    Caching,
}

/// How the replies of several nodes become one. Except for [`Merge::OneSucceeded`], any error
/// becomes the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// The first reply that is not nil.
    Any,
    /// The first reply that is not an error.
    OneSucceeded,
    /// The sum of integers; in arrays, position by position.
    Sum,
    /// The minimum of integers; in arrays, position by position.
    Min,
    /// The distinct elements of all arrays. For a split command: one for each of its keys.
    Elements,
}

impl CommandSpec {
    /// The declared route, or the one that follows from the keys, flags and tips. `None` if the
    /// command needs a declared route and has none.
    #[must_use]
    pub fn route(&self) -> Option<Route> {
        let tip = |name: &str| self.tips.iter().find_map(|tip| tip.strip_prefix(name));
        let merge = match tip("response_policy:") {
            None => Some(Merge::Elements),
            Some("all_succeeded") => Some(Merge::Any),
            Some("one_succeeded") => Some(Merge::OneSucceeded),
            Some("agg_sum") => Some(Merge::Sum),
            Some("agg_min" | "agg_logical_and") => Some(Merge::Min),
            Some(_) => None,
        };
        let uses_state = Flags::WRITE | Flags::READONLY | Flags::NO_SCRIPT;
        self.gateway.or(match tip("request_policy:") {
            None if !self.keys.is_empty() => Some(Route::Keys),
            _ if self.flags.contains(Flags::ADMIN) => Some(Route::Refused),
            Some("multi_shard") => merge.map(Route::Split),
            Some("all_shards" | "all_nodes") => merge.map(Route::AllShards),
            None if !self.flags.intersects(uses_state) => Some(Route::First),
            _ => None,
        })
    }
}
