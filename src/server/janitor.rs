//! The housekeeping thread: removes what has expired, frees what was unlinked and helps to evict,
//! away from the workers.
//!
//! It takes slot locks like a worker, one slot at a time and each for a bounded number of buckets,
//! so that a worker never waits long for it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::resources::Hoard;
use super::sweep::Sweep;
use super::walk::give_way;
use crate::base::{Rng, Slot};
use crate::cluster::ClusterView;
use crate::commands::Followers;
use crate::commands::follow;
use crate::engine::{Bailiff, Turn};
use crate::keyspace::{Held, Table};
use crate::state::{Lane, Server};

/// Sweeping begins this often, and takes at most its share of that time.
const ROUND: Duration = Duration::from_millis(100);
/// When so many keys of lost slots were told of, the others get a turn.
const KEYS_TOLD: usize = 250;
/// Taking a slot's table takes as long as telling of so many keys.
const KEYS_PER_SLOT: usize = 4;

/// The thread, until it is stopped.
pub(super) struct Janitor {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Janitor {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub(super) fn start(server: Arc<Server>) -> io::Result<Janitor> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::Builder::new().name("janitor".to_owned()).spawn(move || {
            let lane = server.lane(Lane::Janitor);
            let (mut sweep, mut bailiff) = (Sweep::new(lane), Bailiff::default());
            let (mut rng, mut is_full) = (Rng::from_entropy(), false);
            let mut hoard = Hoard::default();
            let mut round = sweep.clock().read();
            while !stopped.load(Ordering::Acquire) {
                let left = round.saturating_duration_since(sweep.clock().read());
                do_chores(&server, if is_full { Duration::ZERO } else { left });
                // Chores may come all the time: they are no reason to sweep more.
                let now = sweep.clock().read();
                if now >= round {
                    sweep.turn(&server, ROUND);
                    hoard.tick();
                    round = now + ROUND;
                }
                is_full = bailiff.help(Turn {
                    server: &server,
                    settings: &server.settings.load(),
                    lane,
                    clock: sweep.clock(),
                    rng: &mut rng,
                });
            }
        })?;
        Ok(Janitor { stop, thread })
    }

    /// Ends the thread.
    pub(super) fn stop(self) {
        self.stop.store(true, Ordering::Release);
        drop(self.thread.join());
    }
}

/// Frees what was left here, and empties lost slots.
fn do_chores(server: &Server, patience: Duration) {
    let chores = server.garbage.collect(patience);
    chores.garbage.into_iter().for_each(|garbage| server.garbage.free(garbage));
    // Those that others have freed for want of memory are among them.
    server.stats.lazyfreed_objects.fetch_add(server.garbage.take_freed(), Ordering::Relaxed);
    for table in empty(server, &chores.lost_slots) {
        drop(table);
        give_way();
    }
}

/// Takes the keys of slots that went to another node, and did not come back meanwhile.
fn empty(server: &Server, lost: &[Slot]) -> Vec<Table> {
    let mut tables = Vec::new();
    let mut lost = lost.iter();
    while let Some(published) = server.cluster.as_ref().filter(|_| lost.len() > 0) {
        give_way();
        // Every command that began while the slots were ours has ended once this is granted.
        let _alone = server.keyspace.gate().exclusive();
        let view = published.load();
        let followers = Followers::of(server, &server.settings.load());
        let mut told = 0;
        for &slot in lost.by_ref() {
            if is_lost(&view, slot) {
                Held::in_background(&server.keyspace, 0, |all| {
                    told += KEYS_PER_SLOT + follow::give_up_slot(server, followers, all, slot);
                    tables.push(all.flush_slot(slot));
                });
                server.stats.reset_slot(slot);
            }
            if told > KEYS_TOLD {
                break;
            }
        }
    }
    tables
}

/// Whether the keys of a slot are nothing to this node.
fn is_lost(view: &ClusterView, slot: Slot) -> bool {
    // A replica has the keys that its primary has.
    let is_replica = view.my_primary.is_some();
    let is_coming = view.importing_from(slot).is_some() || view.arriving.contains(slot);
    !is_replica && !view.is_mine(slot) && !is_coming
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Millis;
    use crate::cluster::{Action, Input, Machine, Settings, nodes_conf};

    /// What the node called a sees: another one has the slots 100 to 199.
    fn view(me: &str, slots: &str) -> Arc<ClusterView> {
        let text = format!(
            "{{a}} 10.0.0.1:6379@16379 myself,{me} 0 0 1 connected {slots}\n\
             {{b}} 10.0.0.2:6379@16379 master - 0 0 2 connected 100-199\n"
        );
        let text = text.replace("{a}", &"a".repeat(40)).replace("{b}", &"b".repeat(40));
        let saved = nodes_conf::parse(&text, Millis(1), false).expect("a valid file");
        let mut machine = Machine::new(Settings::default(), saved, Rng::from_seed(1), Millis(1));
        let mut actions = Vec::new();
        machine.step(Millis(2), Input::Tick, &mut actions);
        let view = actions.into_iter().find_map(|action| match action {
            Action::ViewChanged(view) => Some(view),
            _ => None,
        });
        view.expect("the first view")
    }

    #[test]
    fn keys_of_slots_that_are_imported_stay() {
        let lost = |view: &ClusterView| {
            [5, 100, 105, 300].map(|slot| is_lost(view, Slot::new(slot).expect("a slot")))
        };
        let primary = view("master -", "0-99 [105-<-{b}]");
        assert_eq!(lost(&primary), [false, true, false, true]);
        assert_eq!(lost(&view("slave {b}", "")), [false; 4], "a replica's keys are its primary's");
    }
}
