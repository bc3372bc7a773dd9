//! The sentinels' actions, as input to the [hash of a run](crate::shared::action_hash).

use protocols::resp::{Encoder, Proto};
use protocols::sentinel::Action;

use super::World;

impl World {
    /// Adds the actions of one step.
    pub(super) fn hash_step(&mut self, place: usize, actions: &[Action]) {
        let hash = &mut self.hash;
        if !hash.is_wanted() {
            return;
        }
        hash.add((self.now.0, place));
        for action in actions {
            match action {
                Action::Persist { lines } => hash.add(("persist", lines)),
                Action::Connect { connection, host, port } => {
                    hash.add(("connect", connection.0, host, port));
                }
                Action::Close { connection } => hash.add(("close", connection.0)),
                Action::Send { connection, command, .. } => hash.add((connection.0, command)),
                Action::Resolve { name } => hash.add(("resolve", name)),
                Action::Reply { to, reply, .. } => {
                    let mut out = Encoder::new(Proto::Resp3);
                    out.value(reply);
                    hash.add(("reply", to.0, out.into_bytes()));
                }
                Action::Event(event) => hash.add((event.name, &event.text)),
                Action::RunScript { argv, .. } => hash.add(("run", argv)),
                Action::KillScript { .. } => hash.add("kill"),
                Action::Crash => hash.add("crash"),
            }
        }
    }
}
