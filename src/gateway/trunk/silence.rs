//! The detection of a silent node, on the gateway's end of a trunk.
//!
//! A node is *silent* once it has answered neither on the trunk nor on the cluster bus for a number
//! of ticks, and until it answers on the trunk. Only the ticks that the worker has seen count, so
//! the worker's own stall is no silence of the node.
//!
//! A request that a hung node has received can no longer go elsewhere. So a node that is merely
//! *quiet*, because it has sent nothing lately, must answer a probe before it gets a new link. A
//! request that could move needs a recent answer to another such request, or else to a probe.

use std::time::Duration;

use super::{LinkId, Trunk};

/// The interval at which the driver calls [`Trunk::watch`].
pub const TICK: Duration = Duration::from_millis(100);
/// The first answer on the bus takes up to three ticks to reach a worker.
const TICKS_MIN: u128 = 4;
/// A node is quiet after this many ticks without input.
const QUIET_TICKS: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct Silence {
    /// The number of links that await a reply.
    pub awaited_links: usize,
    /// Bytes have arrived since the latest tick.
    has_input: bool,
    unanswered_ticks: u32,
    is_silent: bool,
    /// The number of the tick of the latest input.
    heard_at: u64,
    /// A link has asked since the latest input.
    is_asked: bool,
    /// Until this tick, a link that asks need not wait.
    trusted_until: u64,
    /// The links that wait for the node's answer, and the time at which the first has asked.
    asking: Vec<LinkId>,
    asked_at: Option<u64>,
}

impl Trunk {
    #[inline]
    pub(super) fn end_silence(&mut self) {
        self.silence.has_input = true;
        if std::mem::take(&mut self.silence.is_silent) {
            self.links.values().for_each(|link| link.waker.wake_by_ref());
        }
    }

    /// Records whether a link awaits a reply that a healthy node would send soon.
    pub fn set_awaited(&mut self, id: LinkId, is_awaited: bool) {
        let was_awaited = std::mem::replace(&mut self.link(id).is_awaited, is_awaited);
        self.silence.awaited_links += usize::from(is_awaited);
        self.silence.awaited_links -= usize::from(was_awaited);
    }

    /// Whether [`Trunk::watch`] needs the next tick.
    pub fn is_awaited(&self) -> bool {
        self.silence.awaited_links > 0 || self.is_probing
    }

    #[inline]
    pub fn is_silent(&self) -> bool {
        self.silence.is_silent
    }

    /// Records that the node is heard at this tick. Returns whether it was quiet.
    #[inline]
    pub fn note_input(&mut self, tick: u64) -> bool {
        let was_quiet = self.is_quiet(tick);
        self.silence.heard_at = tick;
        if std::mem::take(&mut self.silence.is_asked) {
            self.silence.trusted_until = tick + QUIET_TICKS;
            self.silence.asked_at = None;
            for id in std::mem::take(&mut self.silence.asking) {
                let Some(link) = self.links.get_mut(&id) else { continue };
                link.is_asking = false;
                link.waker.wake_by_ref();
            }
        }
        was_quiet
    }

    #[inline]
    pub fn is_quiet(&self, tick: u64) -> bool {
        tick >= self.silence.heard_at + QUIET_TICKS
    }

    /// Asks whether a link may send a request that could move, which `None` allows. Otherwise
    /// probes the node, and wakes the link when it answers. Returns the time at which a link has
    /// first asked, so that all links share one wait.
    pub fn ask(&mut self, id: LinkId, tick: u64, now: u64) -> Option<u64> {
        self.silence.is_asked = true;
        if tick < self.silence.trusted_until {
            return None;
        }
        self.probe();
        if !std::mem::replace(&mut self.link(id).is_asking, true) {
            self.silence.asking.push(id);
        }
        Some(*self.silence.asked_at.get_or_insert(now))
    }

    /// Counts a tick. Probes a node that has sent nothing for a whole tick although a link awaits a
    /// reply, and wakes the links once the node has been silent for `timeout`. `has_bus_answered`
    /// pings the node on the bus, and tells whether it has answered there since the previous call.
    pub fn watch(&mut self, timeout: Duration, has_bus_answered: impl FnOnce() -> bool) {
        let silence = &mut self.silence;
        let had_input = std::mem::take(&mut silence.has_input);
        if had_input || !self.is_probing {
            silence.unanswered_ticks = 0;
            if !had_input && silence.awaited_links > 0 {
                self.probe();
            }
        } else if !silence.is_silent {
            silence.unanswered_ticks =
                if has_bus_answered() { 0 } else { silence.unanswered_ticks.saturating_add(1) };
            let ticks_max = timeout.as_millis().div_ceil(TICK.as_millis()).max(TICKS_MIN);
            if u128::from(silence.unanswered_ticks) >= ticks_max {
                silence.is_silent = true;
                self.links.values().for_each(|link| link.waker.wake_by_ref());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Side;
    use super::*;

    /// The number of ticks after which a node that leaves a request unanswered is silent.
    fn ticks_until_silent(timeout: u64, bus_answers_until: usize) -> Option<usize> {
        let mut trunk = Trunk::new(Side::Gateway);
        let id = trunk.open(b"");
        trunk.set_awaited(id, true);
        (1..100).find(|&tick| {
            trunk.watch(Duration::from_millis(timeout), || tick <= bus_answers_until);
            trunk.is_silent()
        })
    }

    #[test]
    fn silence_begins_at_the_timeout_after_the_probe_or_the_last_answer_on_the_bus() {
        assert_eq!([500, 501, 1].map(|it| ticks_until_silent(it, 0)), [6, 7, 5].map(Some));
        assert_eq!([20, 100].map(|it| ticks_until_silent(500, it)), [Some(25), None]);
    }

    #[test]
    fn links_share_the_wait_for_an_answer_which_then_lasts_for_two_ticks() {
        let mut trunk = Trunk::new(Side::Gateway);
        let [one, other] = [(); 2].map(|()| trunk.open(b""));
        trunk.note_input(12);
        assert_eq!([13, 14].map(|tick| trunk.is_quiet(tick)), [false, true]);
        assert_eq!((trunk.ask(one, 12, 1200), trunk.is_probing()), (Some(1200), true));
        assert_eq!(trunk.ask(other, 15, 1500), Some(1200));
        trunk.close(one, true);
        assert!(trunk.note_input(16));
        assert_eq!(trunk.ask(other, 17, 1700), None);
        assert!(!trunk.note_input(17));
        assert_eq!(trunk.ask(other, 18, 1800), None);
        assert_eq!(trunk.ask(other, 19, 1900), Some(1900));
    }

    #[test]
    fn idle_trunk_is_not_probed_and_an_answer_ends_the_silence() {
        let [mut gateway, mut node] = [Side::Gateway, Side::Node].map(Trunk::new);
        let watch = |trunk: &mut Trunk| (0..9).for_each(|_| trunk.watch(TICK, || false));
        let [closed, open] = [(); 2].map(|()| gateway.open(b""));
        gateway.set_awaited(closed, true);
        gateway.close(closed, true);
        watch(&mut gateway);
        assert!(!gateway.is_awaited());
        gateway.set_awaited(open, true);
        watch(&mut gateway);
        assert!(gateway.is_silent());
        assert_eq!(node.receive(gateway.output()), Ok(()));
        assert_eq!(gateway.receive(node.output()), Ok(()));
        assert!(!gateway.is_silent());
    }
}
