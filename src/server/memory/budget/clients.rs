//! The budget's care of [the memory account](crate::state::account): it corrects the capacity, has
//! connections reviewed, and closes clients when no room is left.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::governor::Observation;
use crate::base::Millis;
use crate::state::account::{ACCOUNT, DELAYED_REVIEW_EVERY, PORTION_MIN};
use crate::state::{ClientFlags, ClientShared, Mail, Server};

pub(super) const REVIEW_INTERVAL: Millis = Millis(100);
/// Without room, a client is closed once it has been stalled for this many reviews: three seconds.
const STALLED_REVIEWS_MAX: u32 = 30;
/// The same for a gateway's link, which is also silent while its gateway lags.
const STALLED_LINK_REVIEWS_MAX: u32 = 100;
/// The time that closed clients get to release their memory, before further ones are closed.
const RELEASE_TIME: Millis = Millis(20);
/// The receive buffers of all clients may take `1 / RECEIVE_PART` of the room above `maxmemory`.
const RECEIVE_PART: u64 = 4;
/// The kernel's and the node's memory for an idle connection.
const CONNECTION_BYTES: u64 = 6 * 1024;
/// The least interval between two log lines about delayed requests.
const LOG_INTERVAL: Millis = Millis(10_000);

#[derive(Default)]
pub(super) struct ClientBudget {
    reviewed_at: Millis,
    closed_at: Millis,
    logged_at: Option<Millis>,
    is_short: bool,
}

impl ClientBudget {
    pub fn turn_off(server: &Server, now: Millis) {
        if ACCOUNT.is_on() {
            ACCOUNT.correct(None, now);
            ACCOUNT.refuses_clients.store(false, Relaxed);
            server.clients.each(ClientShared::wake);
        }
    }

    /// Whether any connection waits for admission, or holds memory that only a review can measure.
    pub fn needs_reviews(server: &Server) -> bool {
        let is_charged = |client: &ClientShared| client.charged.load(Relaxed) > 0;
        ACCOUNT.waiting() > 0
            || (ACCOUNT.charged() > 0 && !server.clients.filter(is_charged).is_empty())
    }

    /// `charged` is the part of the observed usage that is charged to the account.
    pub fn step(&mut self, server: &Server, now: Millis, seen: &Observation, charged: u64) {
        let was_on = ACCOUNT.is_on();
        let connections = server.clients.count() as u64;
        let above =
            seen.limit.saturating_sub(server.settings.load().maxmemory).max(seen.limit / 16);
        let share = (above / RECEIVE_PART / connections.max(1)).max(1);
        ACCOUNT.receive_buffer.store(1 << share.ilog2().min(30), Relaxed);
        let idle_bytes = connections * CONNECTION_BYTES;
        let are_many = idle_bytes > seen.capacity(0);
        ACCOUNT.refuses_clients.store(are_many && seen.is_endangered_by(idle_bytes), Relaxed);
        ACCOUNT.correct(Some(seen.capacity(charged) as usize), now);
        self.log_delays(server, now, seen);
        if now.since(self.reviewed_at) >= REVIEW_INTERVAL || !was_on {
            self.reviewed_at = now;
            let review = ACCOUNT.reviews.fetch_add(1, Relaxed);
            let is_due = |client: &ClientShared| {
                !client.is_delayed.load(Relaxed)
                    || (client.id + review).is_multiple_of(DELAYED_REVIEW_EVERY)
            };
            let needs_review = |client: &ClientShared| {
                !was_on || (client.charged.load(Relaxed) > 0 && is_due(client))
            };
            if !was_on || ACCOUNT.charged() > 0 || ACCOUNT.waiting() > 0 {
                server.clients.filter(needs_review).iter().for_each(|client| client.wake());
            }
        }
        // Unsent output also keeps values alive that have left the dataset.
        let held = charged.max(server.memory.unsent_output());
        let lacks_room = (seen.room() == 0 && held >= seen.capacity(0))
            || (ACCOUNT.balance().is_exhausted() && ACCOUNT.waiting() > 0);
        if lacks_room && now.since(self.closed_at) >= RELEASE_TIME {
            self.closed_at = now;
            close_clients(server, seen, held);
        }
    }

    fn log_delays(&mut self, server: &Server, now: Millis, seen: &Observation) {
        let balance = ACCOUNT.balance();
        let was_short = self.is_short;
        self.is_short = balance.is_short() || (was_short && !balance.is_ample());
        if self.is_short && !was_short {
            server.stats.budget.read_slowdowns.fetch_add(1, Relaxed);
            if self.logged_at.is_none_or(|at| now.since(at) >= LOG_INTERVAL) {
                self.logged_at = Some(now);
                let Observation { used, limit, .. } = *seen;
                let charged = balance.charged;
                tracing::warn!(charged, used, limit, "memory budget: delaying large requests");
            }
        }
    }
}

/// A client that could be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Holder<T> {
    stalled_reviews: u32,
    is_link: bool,
    bytes: u64,
    client: T,
}

/// Selects the clients to close, which together hold `wanted` bytes. Stalled clients go first, and
/// large ones before small ones. Others go only if the kernel is about to kill the node.
fn select<T>(mut holders: Vec<Holder<T>>, wanted: u64, is_critical: bool) -> Vec<Holder<T>> {
    holders.retain(|it| {
        let reviews_max = if it.is_link { STALLED_LINK_REVIEWS_MAX } else { STALLED_REVIEWS_MAX };
        it.stalled_reviews >= if is_critical { 1 } else { reviews_max }
            || (is_critical && it.bytes > 2 * PORTION_MIN as u64)
    });
    // Stalled clients that hold less are not the reason why others wait.
    if !is_critical && holders.iter().map(|it| it.bytes).sum::<u64>() < wanted {
        return Vec::new();
    }
    holders.sort_by_key(|it| Reverse((it.stalled_reviews > 0, it.bytes)));
    let mut freed = 0;
    holders.retain(|it| {
        freed += it.bytes;
        freed - it.bytes < wanted
    });
    holders
}

fn close_clients(server: &Server, seen: &Observation, held: u64) {
    let exempt =
        ClientFlags::PRIMARY | ClientFlags::REPLICA | ClientFlags::IMPORTS | ClientFlags::NO_EVICT;
    let is_eligible =
        |it: &ClientShared| it.charged.load(Relaxed) > 0 && !it.flags().intersects(exempt);
    let holder = |client: Arc<ClientShared>| Holder {
        stalled_reviews: client.stalled_reviews.load(Relaxed),
        is_link: client.is_gateway_link(),
        bytes: client.charged.load(Relaxed).max(client.output_bytes.load(Relaxed)),
        client,
    };
    let holders = server.clients.filter(is_eligible).into_iter().map(holder).collect();
    // Clients that are closing are selected again, so that others are not closed in their place.
    for holder in select(holders, held / 4, seen.is_endangered_by(held)) {
        let Holder { client, bytes, stalled_reviews, .. } = holder;
        if !client.is_killed() {
            server.stats.budget.closed_clients.fetch_add(1, Relaxed);
            let Observation { used, limit, .. } = *seen;
            tracing::warn!(
                client = client.id,
                bytes,
                used,
                limit,
                stalled_ms = u64::from(stalled_reviews) * REVIEW_INTERVAL.0,
                "memory budget: dropping a client"
            );
            client.mark_killed();
            client.post(Mail::Kill);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prompt_clients_are_closed_last_and_only_near_the_limit() {
        let holders = [
            (0, 900_000, "prompt"),
            (0, 100, "quiet"),
            (STALLED_REVIEWS_MAX - 1, 1000, "paused"),
            (STALLED_LINK_REVIEWS_MAX - 1, 500, "link"),
            (STALLED_REVIEWS_MAX, 2000, "stalled"),
            (STALLED_REVIEWS_MAX, 3000, "larger"),
        ]
        .map(|(stalled_reviews, bytes, client)| Holder {
            stalled_reviews,
            is_link: client == "link",
            bytes,
            client,
        });
        let closed = |wanted, is_critical| -> Vec<_> {
            select(holders.to_vec(), wanted, is_critical).iter().map(|it| it.client).collect()
        };
        assert_eq!(closed(3000, false), ["larger"]);
        assert_eq!(closed(5000, false), ["larger", "stalled"]);
        assert!(closed(5001, false).is_empty());
        assert_eq!(closed(u64::MAX, true), ["larger", "stalled", "paused", "link", "prompt"]);
    }
}
