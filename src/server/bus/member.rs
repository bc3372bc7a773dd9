//! The driver of the shard member in cluster mode. It passes shard messages and cluster facts to
//! the member, and the member's output to the cluster state machine, which saves and sends it.

use std::time::{Duration, Instant};

use super::{Bus, Order};
use crate::base::Rng;
use crate::cluster::Input;
use crate::cluster::data::Said;
use crate::config::table::Fsync;
use crate::engine::unix_millis;
use crate::replication::Reach;
use crate::shard::{self, Action, Member};
use crate::state::Server;

/// The time within which `appendfsync everysec` has made every earlier write durable.
const SYNCED_AFTER: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// At shutdown, retires the member and waits for the AOF to hold every acknowledged write. The node
/// restarts from the AOF, so it is intact only if that succeeds.
pub(in crate::server) fn await_log(server: &Server) {
    if server.with_member(|member, _| member.notes().is_bound) != Some(true) {
        return;
    }
    let history = server.replication.lock().identity.id;
    let end = server.with_member(|member, end| {
        member.retire(history, end);
        end
    });
    let reach = Reach::in_log(end.unwrap_or_default());
    let is_synced = server.settings.load().appendfsync != Fsync::No;
    let until = Instant::now() + SYNCED_AFTER;
    while is_synced && !server.durability.is_on_disk(reach) && Instant::now() < until {
        std::thread::sleep(LOOK_EVERY);
    }
    if server.durability.is_on_disk(reach) {
        server.with_member(|member, _| member.has_logged());
    }
}

/// The member's actions that run after its lock is released.
#[derive(Default)]
struct Errands {
    lead: bool,
    unlink: bool,
    seek: bool,
}

impl Bus {
    /// Creates this node's shard member from the saved hard state.
    pub(in crate::server) fn member(&self) -> Member {
        let notes = self.machine.shard_notes().clone();
        Member::open(self.machine.my_id(), notes, Rng::from_entropy())
    }

    /// Ticks the member. Called periodically, and when it has new hard state to save.
    pub(in crate::server) fn tend_member(&mut self) {
        let Some(server) = &self.server else { return };
        let wanted = server.settings.load().min_replicas_to_ack as usize;
        if wanted == 0 && !self.machine.shard_notes().is_bound {
            return;
        }
        let facts = shard::Facts { wanted, ..self.machine.shard_facts() };
        self.for_member.push_back(shard::Input::Tick(facts));
        self.perform()
    }

    /// At shutdown, passes the member's final hard state to the state machine for the last save.
    pub(super) fn take_last_notes(&mut self) {
        let Some(server) = &self.server else { return };
        if server.settings.load().appendonly {
            await_log(server);
        }
        if let Some(notes) = server.with_member(|member, _| member.last_notes()) {
            let said = Said { notes, ..Said::default() };
            self.machine.step(unix_millis(), Input::Member(Box::new(said)), &mut Vec::new());
        }
    }

    /// Passes one input to the member, and the member's output to the cluster state machine.
    pub(super) fn step_member(&mut self, input: shard::Input) {
        let Some(server) = self.server.clone() else { return };
        let (now, mut errands) = (unix_millis(), Errands::default());
        let is_noted = matches!(input, shard::Input::Noted(_));
        let said = server.with_member(|member, end| {
            let (mut actions, mut letters) = (Vec::new(), Vec::new());
            member.step(now, end, input, &mut actions);
            for action in actions {
                match action {
                    Action::Tell { to, letter } => letters.push((to, letter)),
                    Action::Write(record) => server.write_record(member, &record),
                    Action::Lead => errands.lead = true,
                    Action::Unlink => errands.unlink = true,
                    Action::Seek => errands.seek = true,
                }
            }
            let lacks = member.report().and_then(|report| report.lacks);
            let (notes, consent) = (member.notes().clone(), member.consent());
            Said {
                notes,
                is_noted: member.is_noted(),
                letters,
                consent,
                is_called: member.is_called(),
                lacks,
            }
        });
        if is_noted && let Some(shard) = server.shard.get() {
            shard.tell_noted();
        }
        let Some(said) = said else { return };
        if errands.unlink {
            self.order(Order::Relink);
        }
        // The member's view of the roles can be 100 ms old, so another node may own the slots now.
        if errands.lead && self.machine.shard_facts().owns {
            self.order(Order::Lead { done: None, waiting: None });
        }
        self.machine.step(now, Input::Member(Box::new(said)), &mut self.actions);
        if errands.seek {
            self.machine.step(now, Input::CalledToLead, &mut self.actions);
        }
    }
}
