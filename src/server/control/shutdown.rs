//! The control loop's part in a shutdown: it hands the slots to a replica if it is asked to, waits
//! for lagging replicas, has the AOF completed, saves the final snapshot and ends the process. The
//! process stays up if the shutdown is aborted, or if it is not forced and would lose data or, with
//! SAFE, slots.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::signal::unix::SignalKind;

use crate::base::Millis;
use crate::cluster::handover::Handover;
use crate::commands::GETACK;
use crate::config::kind::ShutdownOn;
use crate::engine::{monotonic_millis, unix_millis};
use crate::gateway::CANCEL_WAIT;
use crate::replication::batching::BATCH_TIME;
use crate::resp::Value;
use crate::server::aof;
use crate::server::bus::Bus;
use crate::server::control::ControlLoop;
use crate::server::control::supervisor::Supervisor;
use crate::server::control::wakeups::Wakeups;
use crate::server::process::side_thread;
use crate::server::snapshot::{AfterSave, SaveError, Saved};
use crate::shard::MemberEvent;
use crate::spec::{CmdError, CmdResult};
use crate::state::conditions::Condition;
use crate::state::control::{ReplyHandle, Shutdown, answer_to};
use crate::state::persistence::aof::Flush;
use crate::state::{Mail, Server};

/// The error for SHUTDOWN callers when the shutdown fails or is aborted.
const SHUTDOWN_FAILED: CmdError = CmdError::text("ERR Errors trying to SHUTDOWN. Check logs.");
const GATEWAYS_WAIT_MAX: Millis = Millis(2000);
/// The time in which the gateway's clients can read their last replies.
const DRAIN_TIME: Duration = Duration::from_millis(250);
/// The interval at which an exiting node looks whether its gateway still has connections.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const PEERS_WAIT_MAX: Millis = Millis(2000);
/// The time that a cache's replicas get to acknowledge the final offset, even in a SHUTDOWN NOW.
/// Without it, healthy replicas would lack the last writes, and could not take over.
const CACHE_REPLICAS_WAIT_MIN: Millis = Millis(1000);

/// What a shutdown waits for, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Handover,
    /// Waits for gateways to close their links, which they do once this node refuses requests.
    Gateways {
        deadline: Millis,
    },
    Replicas {
        deadline: Millis,
    },
    /// Waits until the other nodes have received a cache's final floor.
    Peers {
        reported_at: Millis,
    },
    Aof,
    Snapshot,
}

/// A shutdown under way.
#[derive(Debug)]
pub(in crate::server) struct PendingShutdown {
    options: Shutdown,
    stage: Stage,
    handover: Option<Handover>,
    /// The offset that replicas must acknowledge. It is known only once all running writes have
    /// ended.
    goal: Arc<AtomicU64>,
    /// The clients that get an error if the process stays up.
    waiting: Vec<ReplyHandle>,
    pub by_signal: bool,
    began: Millis,
    /// Whether it has been logged that the shutdown waits for a script that cannot be killed.
    has_reported_script: bool,
}

impl ControlLoop {
    /// Handles SIGTERM or SIGINT. Returns false if the process must exit now.
    pub(in crate::server) fn on_signal(&mut self, signal: SignalKind) -> bool {
        let settings = self.server.settings.load_full();
        let is_interrupt = signal == SignalKind::interrupt();
        let name = if is_interrupt { "SIGINT" } else { "SIGTERM" };
        if let Some(ending) = &mut self.ending {
            if is_interrupt && ending.by_signal {
                tracing::warn!("interrupted again: exiting now");
                std::process::exit(1);
            }
            tracing::info!(signal = name, "asked again to shut down");
            ending.by_signal = true;
            return true;
        }
        let how = match is_interrupt {
            true => settings.shutdown_on_sigint,
            false => settings.shutdown_on_sigterm,
        };
        tracing::info!(signal = name, "shutting down");
        let save = match how {
            how if how.contains(ShutdownOn::SAVE) => Some(true),
            how if how.contains(ShutdownOn::NOSAVE) => Some(false),
            _ => None,
        };
        let options = Shutdown {
            save,
            now: how.contains(ShutdownOn::NOW),
            force: how.contains(ShutdownOn::FORCE),
            safe: how.contains(ShutdownOn::SAFE),
            failover: how.contains(ShutdownOn::FAILOVER),
            abort: false,
        };
        let continues = self.begin_shutdown(options, None);
        if let Some(ending) = &mut self.ending {
            ending.by_signal = true;
        }
        continues
    }

    /// Starts a shutdown. Returns false if the process must exit now, and true if it first waits
    /// for replicas or a save. A second request joins the first, and can add only FORCE and NOSAVE
    /// to it.
    fn begin_shutdown(&mut self, options: Shutdown, from: Option<ReplyHandle>) -> bool {
        if let Some(ending) = &mut self.ending {
            ending.waiting.extend(from);
            ending.options.force |= options.force;
            ending.options.save = options.save.filter(|save| !save).or(ending.options.save);
            return true;
        }
        let began = unix_millis();
        let handover = self.plan_handover(began, options);
        if let Some(handover) = &handover {
            self.server.shutdown_at.store(handover.deadline().0, Ordering::Relaxed);
        }
        self.ending = Some(PendingShutdown {
            options,
            stage: Stage::Handover,
            handover,
            goal: Arc::default(),
            waiting: from.into_iter().collect(),
            by_signal: false,
            began,
            has_reported_script: false,
        });
        self.advance_shutdown(began)
    }

    fn plan_handover(&self, now: Millis, options: Shutdown) -> Option<Handover> {
        let settings = self.server.settings();
        let timeout = replica_timeout(&self.server, options);
        let handover = match options.failover {
            true if self.serves_slots() => Handover::new(now, timeout),
            true if settings.has_autopilot() => Handover::of_replica(now, timeout),
            _ => return None,
        };
        // systemd extends its limit on request. Another supervisor may kill the node, which must
        // not cost the last writes to its files.
        let has_files = settings.appendonly || options.save.unwrap_or(!settings.save.is_empty());
        let may_outlast = !has_files || Supervisor::is_expected(&settings);
        Some(if may_outlast { handover.outlasting_sync() } else { handover })
    }

    /// Whether the node is a cluster primary that owns slots.
    fn serves_slots(&self) -> bool {
        self.bus.as_ref().is_some_and(Bus::serves_slots)
    }

    /// Whether this replica's final files could still lack a [batch](crate::replication::batching)
    /// that it had received when the shutdown began.
    fn awaits_batch(&self, now: Millis) -> bool {
        let is_early = |it: &PendingShutdown| now.since(it.began).to_duration() < 2 * BATCH_TIME;
        self.server.replication.is_replica()
            && (self.saves() || self.server.settings.load().appendonly)
            && self.ending.as_ref().is_some_and(is_early)
    }

    /// Whether a read lease must still expire, so that no write waits for it after the exit.
    fn awaits_read_leases(&self) -> bool {
        self.ending.as_ref().is_some_and(|it| !it.options.now) && self.server.leases.delays_exit()
    }

    /// Advances the handover, if there is one; false if the process is to end now.
    fn hand_over(&mut self, now: Millis) -> bool {
        if self.awaits_batch(now) || self.awaits_read_leases() {
            return true;
        }
        let handover = self.ending.as_mut().and_then(|ending| ending.handover.as_mut());
        let running = self.bus.as_mut().zip(handover);
        let is_over = running.is_none_or(|(bus, handover)| bus.hand_over(handover, now));
        let waits = is_over && !self.serves_slots() && self.server.clients.has_gateway_links();
        if let Some(ending) = self.ending.as_mut().filter(|it| waits && !it.options.now) {
            ending.stage = Stage::Gateways { deadline: now + GATEWAYS_WAIT_MAX };
            return true;
        }
        !is_over || self.stop_writes(now)
    }

    /// Pauses writes and starts to wait for replicas; false if the process is to end now.
    fn stop_writes(&mut self, now: Millis) -> bool {
        let serves_slots = self.serves_slots();
        let Some(ending) = &mut self.ending else { return true };
        if ending.options.safe && !ending.options.force && serves_slots {
            tracing::warn!(
                "not shutting down: this node serves slots, and the shutdown is SAFE. Fail over \
                 first, or send SHUTDOWN without SAFE"
            );
            self.cancel_shutdown();
            return true;
        }
        let server = &self.server;
        let must_wait =
            serves_slots && server.settings().deployment().awaits_replicas_at_shutdown();
        let wait_min = if must_wait { CACHE_REPLICAS_WAIT_MIN } else { Millis::ZERO };
        let deadline = now + replica_timeout(server, ending.options).max(wait_min);
        ending.stage = Stage::Replicas { deadline };
        ending.began = now;
        ending.goal.store(server.log.end(), Ordering::Relaxed);
        // Pause writes from now on: they would be lost, or the replicas would never catch up.
        server.conditions.set(Condition::SHUTTING_DOWN, true);
        if deadline > now && lagging(server, &ending.goal) > 0 {
            tracing::info!("waiting for replicas before shutting down");
            server.shutdown_at.store(deadline.0, Ordering::Relaxed);
            set_goal(server, &ending.goal);
            return true;
        }
        self.leave_replicas(now)
    }

    /// Stops waiting for replicas; false if the process is to end now.
    fn leave_replicas(&mut self, now: Millis) -> bool {
        let Some(ending) = &mut self.ending else { return true };
        // The goal is still unknown if a long script is running.
        let goal = ending.goal.load(Ordering::Relaxed).min(self.server.log.end());
        if self.bus.as_mut().is_some_and(|bus| bus.announce_last_write(now, goal)) {
            ending.stage = Stage::Peers { reported_at: now };
            return true;
        }
        self.flush_aof()
    }

    /// Moves to the next stage when the current one is over; false if the process is to end now.
    pub(in crate::server) fn advance_shutdown(&mut self, now: Millis) -> bool {
        if let Some(bus) = &mut self.bus {
            bus.set_shutting_down(self.ending.is_some());
        }
        self.server.leases.set_leaving(self.ending.is_some());
        let Some(ending) = &self.ending else { return true };
        match (ending.stage, self.server.aof.flush()) {
            (Stage::Handover, _) => self.hand_over(now),
            (Stage::Gateways { deadline }, _) => {
                (now < deadline && self.server.clients.has_gateway_links()) || self.stop_writes(now)
            }
            (Stage::Replicas { deadline }, _) => {
                let is_over = now >= deadline || lagging(&self.server, &ending.goal) == 0;
                !is_over || self.leave_replicas(now)
            }
            (Stage::Peers { reported_at }, _) => {
                let is_over = now.since(reported_at) >= PEERS_WAIT_MAX
                    || self.bus.as_ref().is_none_or(|bus| bus.have_peers_answered(reported_at));
                !is_over || self.flush_aof()
            }
            (Stage::Aof, Flush::Failed) if !ending.options.force => {
                tracing::warn!("not shutting down: the append-only file could not be written");
                self.cancel_shutdown();
                true
            }
            (Stage::Aof, _) if self.awaits_script() => self.end_busy_scripts(now),
            (Stage::Aof, flush) if flush == Flush::Done || ending.options.force => self.finish(),
            (Stage::Aof, _) => true,
            (Stage::Snapshot, _) => {
                // A script that only reads may have begun just before all commands were paused.
                kill_busy_scripts(&self.server, now);
                true
            }
        }
    }

    /// Whether the shutdown writes a final snapshot. One that FLUSHALL has asked for counts, too:
    /// without it a restart would load the flushed keys.
    fn saves(&self) -> bool {
        let has_points = !self.server.settings.load().save.is_empty();
        let is_wanted = |ending: &PendingShutdown| ending.options.save.unwrap_or(has_points);
        !is_loading(&self.server)
            && (self.ending.as_ref().is_some_and(is_wanted)
                || (self.saver.owes_flush() && !self.has_running_script()))
    }

    /// Whether a long script that began before the shutdown is still running.
    fn has_running_script(&self) -> bool {
        let oldest = self.server.keyspace.keyspace_lock().reservations().first();
        oldest.zip(self.ending.as_ref()).is_some_and(|(claim, ending)| claim.since <= ending.began)
    }

    /// Whether the first AOF base or the final snapshot has to wait for a script. Commands are not
    /// paused for the snapshot until the script ends, so that SCRIPT KILL and SHUTDOWN are still
    /// answered.
    fn awaits_script(&self) -> bool {
        let is_forced = self.ending.as_ref().is_some_and(|ending| ending.options.force);
        let aof = &self.server.aof;
        let needs_base = !is_forced && aof.flush() == Flush::Requested && !aof.has_base();
        (needs_base || self.saves()) && self.has_running_script()
    }

    /// Deals with the busy scripts that the shutdown waits for; false if the process is to end now.
    fn end_busy_scripts(&mut self, now: Millis) -> bool {
        let Some(ending) = &mut self.ending else { return true };
        if kill_busy_scripts(&self.server, now) {
            return true;
        }
        if ending.options.force {
            tracing::warn!("exiting without saving: a busy script has written");
            ending.options.save = Some(false);
            return self.finish();
        }
        if !std::mem::replace(&mut ending.has_reported_script, true) {
            tracing::warn!(
                "the dataset cannot be saved until a busy script ends, which has written. \
                 SHUTDOWN NOSAVE FORCE exits without saving"
            );
        }
        // After a signal, keep waiting: its sender cannot get an error, and expects an exit.
        if !ending.by_signal {
            self.cancel_shutdown();
        }
        true
    }

    /// Has the AOF completed; false if the process is to end now.
    fn flush_aof(&mut self) -> bool {
        let Some(ending) = &mut self.ending else { return true };
        let server = &self.server;
        ending.stage = Stage::Aof;
        server.shutdown_at.store(0, Ordering::Relaxed);
        let replicas = server.replication.lock().replicas.len();
        if replicas > 0 {
            let in_sync = replicas.saturating_sub(lagging(server, &ending.goal));
            tracing::info!(in_sync, replicas, "replicas in sync at shutdown");
        }
        if ending.options.force || is_loading(server) || !aof::needs_flush(server) {
            server.aof.set_flush(Flush::Done);
            return self.awaits_script() || self.finish();
        }
        tracing::info!("waiting for the append-only file before shutting down");
        // The first base may be scheduled behind a snapshot.
        self.saver.cancel_background_save();
        server.aof.set_flush(Flush::Requested);
        true
    }

    /// Starts the final snapshot. Returns false if there is nothing to save.
    fn finish(&mut self) -> bool {
        let saves = self.saves();
        let Some(ending) = &mut self.ending else { return true };
        ending.stage = Stage::Snapshot;
        let options = ending.options;
        let server = Arc::clone(&self.server);
        server.aof.set_flush(if options.force { Flush::Waived } else { Flush::Idle });
        if !saves {
            return false;
        }
        tracing::info!("Saving the final RDB snapshot before exiting");
        self.pauses.hold_for_shutdown(&server, true);
        if let Some(member) = server.member() {
            member.begin_shutdown();
        }
        self.saver.shut_down(&server, options.force);
        true
    }

    /// Serves SHUTDOWN; false if the process is to end now.
    pub(in crate::server) fn serve_shutdown(
        &mut self,
        options: Shutdown,
        waiting: Option<ReplyHandle>,
    ) -> bool {
        if options.abort {
            answer_to(waiting, self.abort_shutdown());
            return true;
        }
        tracing::info!("user requested shutdown");
        self.begin_shutdown(options, waiting)
    }

    /// SHUTDOWN ABORT.
    fn abort_shutdown(&mut self) -> CmdResult<Value> {
        if self.ending.as_ref().is_none_or(|ending| ending.stage == Stage::Snapshot) {
            return Err(CmdError::text("ERR No shutdown in progress."));
        }
        tracing::info!("shutdown aborted");
        self.cancel_shutdown();
        Ok(Value::ok())
    }

    /// Handles the end of a save. Returns false if the process must exit now.
    pub(in crate::server) fn saved(&mut self, outcome: Result<Saved, SaveError>) -> bool {
        let is_saved = outcome.is_ok();
        match self.saver.on_save_ended(&self.server, outcome) {
            AfterSave::Continue => true,
            AfterSave::End => {
                if is_saved {
                    self.server.notify_member(MemberEvent::DataSaved);
                    self.server.aof.has_final_snapshot.store(true, Ordering::Release);
                }
                false
            }
            AfterSave::StayUp => {
                tracing::warn!("not shutting down: the dataset could not be saved");
                self.cancel_shutdown();
                true
            }
        }
    }

    /// Lets the gateway's clients read the replies to the requests that other nodes have run. A
    /// library would send those requests again after the exit. Each connection closes as soon as
    /// it has its last reply, and its client must not reconnect to this node. A node that hangs,
    /// or a client that does not read, delays the exit by at most [`CANCEL_WAIT`].
    pub(super) async fn drain_gateway(&mut self, wakeups: &mut Wakeups<'_>) {
        if !self.server.clients.has_gateway_clients() {
            return;
        }
        self.listeners.close_gateway_ports();
        self.server.conditions.set(Condition::EXITING, true);
        let is_urgent = self.ending.as_ref().is_some_and(|ending| ending.options.now);
        let deadline = monotonic_millis() + if is_urgent { Millis::ZERO } else { CANCEL_WAIT };
        loop {
            let now = monotonic_millis();
            wakeups.tick(&self.server, now, false);
            if now >= deadline || !self.server.clients.has_gateway_clients() {
                break;
            }
            tokio::time::sleep(DRAIN_CHECK_INTERVAL).await;
        }
        tokio::time::sleep(DRAIN_TIME).await;
    }

    /// Cancels the shutdown and resumes service.
    fn cancel_shutdown(&mut self) {
        let server = &self.server;
        server.shutdown_at.store(0, Ordering::Relaxed);
        server.aof.set_flush(Flush::Idle);
        server.notify_member(MemberEvent::ShutdownCancelled);
        self.pauses.hold_for_shutdown(server, false);
        server.conditions.set(Condition::SHUTTING_DOWN, false);
        server.clients.all().iter().for_each(|client| client.post(Mail::Wake));
        if let Some(ending) = self.ending.take() {
            ending.waiting.into_iter().for_each(|one| one.reply(Err(SHUTDOWN_FAILED)));
        }
    }
}

/// How long each stage that depends on replicas may wait for them.
fn replica_timeout(server: &Server, options: Shutdown) -> Millis {
    let seconds = if options.now { 0 } else { server.settings.load().shutdown_timeout };
    Millis::from_secs(u64::from(seconds))
}

/// Ends the long scripts that have only read; false if a busy one may not be ended.
fn kill_busy_scripts(server: &Server, now: Millis) -> bool {
    let threshold = server.settings.load().busy_reply_threshold;
    if threshold > Millis::ZERO {
        server.scripts.interrupt(threshold, now);
    }
    server.scripts.busy_and_uninterruptible(threshold).is_none()
}

fn is_loading(server: &Server) -> bool {
    server.conditions.load().contains(Condition::LOADING)
}

/// Determines the offset that replicas must reach, and asks them to acknowledge it.
fn set_goal(server: &Arc<Server>, goal: &Arc<AtomicU64>) {
    goal.store(u64::MAX, Ordering::Relaxed);
    let known = Arc::clone(goal);
    let started = side_thread::after_writes("shutdown", server, move |server| {
        known.store(server.log.end(), Ordering::Relaxed);
        if !server.conditions.load().contains(Condition::MANUAL_FAILOVER) {
            server.log.append_if_active(GETACK);
        }
    });
    if started.is_err() {
        goal.store(server.log.end(), Ordering::Relaxed);
    }
}

/// The number of replicas that have not acknowledged the final offset.
fn lagging(server: &Server, goal: &AtomicU64) -> usize {
    let goal = goal.load(Ordering::Relaxed);
    let role = server.replication.lock();
    role.replicas.values().filter(|replica| replica.acknowledged < goal).count()
}
