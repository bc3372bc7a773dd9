//! Gateway routes: the nodes that run a command for a gateway client, and how their replies merge.

use super::{Arity, CommandSpec, Flags};

/// How the gateway runs a command. The *first primary* is the one with the lowest slot that is not
/// marked FAIL, and the *home session* is the client's session on the gateway's own node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// On the owner of its keys' slot.
    Keys,
    /// As one request for each slot of its keys.
    Split(Merge),
    /// On every primary with slots.
    AllShards(Merge),
    /// Once for each slot, on the primaries that own them at that moment. The handler limits itself
    /// to its scope.
    AllSlots(Merge),
    /// On the owners of the shard channels that follow its subcommand.
    ChannelOwners(Merge),
    /// On every primary that answers soon. If none does, the home session's reply counts.
    Answering(Merge),
    /// On the first primary, and nowhere else.
    First,
    /// On the first primary or, once that has been unavailable for `gateway-outage-timeout`, on
    /// another node.
    Any,
    /// On every node that answers soon, including the replicas. In a transaction, after the other
    /// commands.
    EveryNode,
    /// In the home session. It also opens the links to the primaries, which then know the ID.
    ClientId,
    /// Every node that is not marked FAIL sends the requests of its gateway's clients.
    Monitor,
    /// In the home session, whatever the state of the node's data.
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
    /// CLIENT REPLY. The gateway drops the replies itself, because it needs those of the nodes.
    Reply,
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
    /// In the session that checks the client's CLIENT TRACKING.
    TrackingState,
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
    /// The elements of all arrays, which share none.
    Concatenation,
    /// The union of sets.
    Union,
    /// The intersection of sets.
    Intersection,
    /// The newest entries of all logs, as many as the argument after the subcommand asks for.
    Newest,
    /// The sum of each command's latency histograms.
    Histograms,
}

impl CommandSpec {
    /// Whether several nodes run the command for its effect, so that each of them must succeed.
    #[must_use]
    pub fn changes_each_node(&self) -> bool {
        self.tips.contains(&"response_policy:all_succeeded")
    }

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
        // A container has no behaviour of its own, and all nodes have the same help.
        let is_constant = match self.subcommand() {
            Some(name) => name == "help",
            None => self.args.is_empty() && matches!(self.arity, Arity::AtLeast(2)),
        };
        self.gateway.or(match tip("request_policy:") {
            None if !self.keys.is_empty() => Some(Route::Keys),
            _ if self.flags.contains(Flags::ADMIN) => Some(Route::Refused),
            Some("multi_shard") => merge.map(Route::Split),
            Some("all_shards" | "all_nodes") => merge.map(Route::AllShards),
            None if is_constant => Some(Route::Home),
            _ => None,
        })
    }
}
