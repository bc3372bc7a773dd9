//! The replica's link to its primary: connection, handshake, sync, streaming and reconnection.

mod batches;
mod drain;
mod full_sync;
mod identity;
pub(super) mod leases;
mod primary_info;
mod shard;
mod shortage;
mod stream;

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use self::drain::Drain;
pub(in crate::server) use self::identity::ClusterPrimary;
use super::async_load;
use super::backoff::ResyncBackoff;
use super::receive::{LinkError, Wire};
use super::role::change;
use crate::base::error::with_causes;
use crate::base::{Millis, ReplId, Rng};
use crate::engine::{Worker, monotonic_millis};
use crate::replication::Handshake;
use crate::replication::handshake::{Action, Failure, HandshakeParams, Input, REPLY_LIMIT};
use crate::replication::role::{self, Failover, LinkStatus, Role};
use crate::replication::shortage::OwnFiles;
use crate::replication::stall::{self, Observation, StallDetector};
use crate::server::net::{Dialer, Source, Stream};
use crate::server::peer::prove_secret;
use crate::server::ticks::Ticks;
use crate::shard::MemberEvent;
use crate::state::conditions::Condition;
use crate::state::{Lane, Server};

/// The delay between connection attempts. The shorter one applies during a failover.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_FAILOVER: Duration = Duration::from_millis(100);
/// The minimum interval between log lines about identical failures.
const LOG_REPEAT_INTERVAL: Millis = Millis(10_000);

/// The outcome of a handshake: a partial resync or a full sync.
enum SyncMode {
    Partial(Option<ReplId>),
    Full { id: Option<ReplId>, offset: u64, is_legacy: bool },
}

/// The replica's link to its primary, and the worker that applies the replication stream.
pub(super) struct PrimaryLink {
    server: Arc<Server>,
    worker: Worker,
    rng: Rng,
    backoff: ResyncBackoff,
    dialer: Dialer,
    /// The replication thread's ticks.
    ticks: Arc<Ticks>,
    drain: Rc<Drain>,
    /// `None` outside clusters, and until the cluster state machine has named the primary.
    pub(super) cluster_primary: Option<ClusterPrimary>,
    /// The target of a FAILOVER seems to have another `tls-replication`, and has not answered yet.
    /// So it has not been asked to take over.
    pub(super) may_use_wrong_transport: bool,
    /// A full sync in the stored form needed a file after all. Until a sync succeeds, the replica
    /// does not ask for that form again, because the next one could end in the same way.
    avoids_stored_form: bool,
    /// The primary has reached `maxclients`, so the next attempt first proves `cluster-secret`.
    is_primary_full: bool,
}

impl PrimaryLink {
    pub(super) fn new(server: Arc<Server>, ticks: Arc<Ticks>) -> PrimaryLink {
        let mut rng = Rng::from_entropy();
        let worker = Worker::new(server.lane(Lane::Replication), Arc::clone(&server), rng.fork());
        let backoff = ResyncBackoff::default();
        let dialer = Dialer::default();
        let drain = Rc::default();
        PrimaryLink {
            worker,
            server,
            rng,
            backoff,
            dialer,
            ticks,
            drain,
            cluster_primary: None,
            may_use_wrong_transport: false,
            avoids_stored_form: false,
            is_primary_full: false,
        }
    }

    pub(super) fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// The handle through which the next [`PrimaryLink::maintain`] can be drained.
    pub(super) fn drain(&mut self) -> Rc<Drain> {
        self.drain = Rc::default();
        Rc::clone(&self.drain)
    }

    /// Keeps reconnecting to the primary. Returns once this node is no longer a replica, or the
    /// stream was drained.
    pub(super) async fn maintain(&mut self) {
        let mut last_logged = (String::new(), Millis::ZERO);
        let mut stalled = None;
        loop {
            let is_tls = self.server.settings.load().tls_replication;
            let Some((host, port)) = self.choose_address(is_tls) else { return };
            let Err(cut) = self.attempt(&host, port, is_tls, &mut stalled).await;
            if self.drain.is_wanted() {
                return;
            }
            let is_full = matches!(cut, LinkError::Handshake(Failure::Full));
            self.is_primary_full = is_full && !self.is_primary_full && self.can_prove_secret();
            if self.is_primary_full {
                continue;
            }
            let was_up = self.with_role(|role| role.is_linked());
            let reason = with_causes(&cut);
            let now = monotonic_millis();
            self.with_role(|role| {
                // INFO prints the reason, which may contain text from the primary.
                let printable = reason.replace(char::is_control, " ").chars().take(300).collect();
                if let Some(upstream) = &mut role.upstream {
                    upstream.last_error = Some(printable);
                }
            });
            if was_up || reason != last_logged.0 || now.since(last_logged.1) >= LOG_REPEAT_INTERVAL
            {
                // A closed link and a brief lack of a leader are normal in a failover.
                let is_closed = was_up && matches!(cut, LinkError::Closed);
                if is_closed || (cut.is_election() && reason != last_logged.0) {
                    tracing::info!(host, port, reason = %reason, "link to the primary is down");
                } else {
                    tracing::warn!(host, port, reason = %reason, "link to the primary is down");
                }
                last_logged = (reason, now);
            }
            self.set_link(LinkStatus::Connect);
            if matches!(cut, LinkError::NeedsFile) {
                self.avoids_stored_form = true;
                continue;
            }
            if let Some((stopped, no_room)) = cut.no_room() {
                self.wait_for_room(stopped, no_room).await;
                continue;
            }
            if cut.is_lasting() {
                let pause = self.backoff.pause(monotonic_millis());
                let seconds = pause.as_secs();
                tracing::error!(
                    seconds,
                    "replication cannot continue: retrying a full sync after a pause"
                );
                sleep(pause).await;
                continue;
            }
            let hands_over = self.with_role(|role| role.failover != Failover::None);
            let is_wrong_transport = hands_over && self.may_use_wrong_transport;
            if is_wrong_transport {
                tracing::warn!(
                    host,
                    port,
                    "FAILOVER aborted: the target's tls-replication differs"
                );
            }
            let is_refused = hands_over && matches!(cut, LinkError::Handshake(Failure::Refused(_)));
            if is_refused || is_wrong_transport {
                // The target has not taken over, so this node stays primary and resumes writes.
                change(&self.server, |_| role::Input::AbortFailover);
                return;
            }
            if !was_up {
                let is_soon = hands_over || cut.is_election();
                sleep(if is_soon { RETRY_FAILOVER } else { RETRY }).await;
            }
        }
    }

    /// The primary's address. In a cluster, `is_tls` selects its TLS port or its plain port.
    fn choose_address(&mut self, is_tls: bool) -> Option<(String, u16)> {
        let mut chosen = None;
        if let (Some(view), Some(primary)) = (&self.server.cluster, &mut self.cluster_primary) {
            let view = view.load();
            let expected = &mut primary.expected;
            let known = view.nodes.iter().find(|it| it.id == expected.node && it.ip == expected.ip);
            chosen = known.map(|node| node.client_port(is_tls)).filter(|&port| port != 0);
            expected.port = chosen.unwrap_or(expected.port);
        }
        self.with_role(|role| {
            let upstream = role.upstream.as_mut()?;
            upstream.port = chosen.unwrap_or(upstream.port);
            Some((upstream.host.clone(), upstream.port))
        })
    }

    fn with_role<R>(&self, work: impl FnOnce(&mut Role) -> R) -> R {
        work(&mut self.server.replication.lock())
    }

    fn set_link(&self, link: LinkStatus) {
        self.with_role(|role| role.set_link(link, monotonic_millis()));
        self.server.refresh_role(monotonic_millis());
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(u64::from(self.server.settings.load().repl_timeout))
    }

    /// Counts a tick of `detector`, and returns whether the link must reconnect.
    fn has_stalled(&self, detector: &mut StallDetector, wire: &Wire, received: u64) -> bool {
        let frame = self.with_role(|role| role.upstream.as_ref()?.bus_frame);
        let interval = frame.map(|_| wire.stream.retransmission_interval()).unwrap_or_default();
        detector.tick(&Observation {
            frame,
            received,
            retransmission_interval: Millis(interval.as_millis() as u64),
            node_timeout: self.server.settings.load().cluster_node_timeout,
        })
    }

    /// Connects, syncs and streams. A stream that stalls leaves its connection in `stalled` until
    /// the primary has answered the next PSYNC, because the primary retains its log for that
    /// connection. The reset then keeps the primary from counting this replica twice.
    async fn attempt(
        &mut self,
        host: &str,
        port: u16,
        is_tls: bool,
        stalled: &mut Option<Stream>,
    ) -> Result<Infallible, LinkError> {
        // Wait for the startup load, whose position may allow a partial resync, and in a cluster
        // for the primary's node ID.
        let lacks_id = self.server.cluster.is_some() && self.cluster_primary.is_none();
        while lacks_id || self.server.conditions.load().contains(Condition::LOADING) {
            if let OwnFiles::TooLarge(why) = *self.server.replication.own_files.lock() {
                return Err(LinkError::OwnFilesTooLarge(why));
            }
            sleep(RETRY_FAILOVER).await;
        }
        self.set_link(LinkStatus::Connecting);
        let mut wire = self.dial(host, port, is_tls).await?;
        self.set_link(LinkStatus::Handshake);
        let mut is_legacy = false;
        let params = self.handshake_params();
        let may_be_stored = params.takes_stored_form;
        let mode = self.handshake(&mut wire, params).await?;
        *stalled = None;
        match mode {
            SyncMode::Partial(id) => self.resume(id),
            SyncMode::Full { id, offset, is_legacy: legacy } => {
                is_legacy = legacy;
                self.receive(&mut wire, id, offset, may_be_stored).await?;
            }
        }
        self.avoids_stored_form = false;
        self.set_link(LinkStatus::Connected);
        let offset = self.server.log.end();
        tracing::info!(
            host,
            port,
            offset,
            tls = is_tls.then_some(true),
            "link to the primary is up"
        );
        let Err(error) = self.apply_stream(&mut wire, is_legacy).await;
        if matches!(error, LinkError::Stalled) {
            wire.stream.discard_unsent();
            *stalled = Some(wire.stream);
        }
        Err(error)
    }

    async fn dial(&mut self, host: &str, port: u16, is_tls: bool) -> Result<Wire, LinkError> {
        self.dialer.source = Source::new(&self.server.settings.load(), Vec::new());
        // The kernel repeats a SYN ever more rarely, so a new attempt is sooner after a partition.
        // Outside a cluster, the time must also suffice to resolve a name.
        let limit = match self.server.cluster {
            Some(_) => self.timeout().min(REPLY_LIMIT.to_duration()),
            None => self.timeout(),
        };
        let opened = self.dialer.dial_link(host, port, limit, is_tls).await;
        let mut stream = opened.map_err(LinkError::Unreachable)?;
        if let Some(primary) = self.cluster_primary.as_ref().filter(|_| self.is_primary_full) {
            let proof = prove_secret(&self.server, Some(primary.expected.node), &mut stream);
            // Redis and Valkey admit no such connection, and neither does a node without a permit.
            let is_proved = matches!(timeout(limit, proof).await, Ok(Ok(())));
            is_proved.then_some(()).ok_or(Failure::Full)?;
        }
        Ok(Wire::new(stream, self.timeout()))
    }

    fn can_prove_secret(&self) -> bool {
        self.cluster_primary.is_some() && self.server.settings.load().peer_secret().is_some()
    }

    /// The optional user name and the password for the primary.
    fn login(&self) -> Option<(Option<Vec<u8>>, Vec<u8>)> {
        let settings = self.server.settings.load();
        let password = settings.masterauth.clone().filter(|password| !password.is_empty())?;
        Some((settings.masteruser.clone().filter(|user| !user.is_empty()), password))
    }

    async fn handshake(
        &mut self,
        wire: &mut Wire,
        params: HandshakeParams,
    ) -> Result<SyncMode, LinkError> {
        let mut actions = Vec::new();
        let mut machine = Handshake::start(monotonic_millis(), params, &mut actions);
        let mut detector = StallDetector::default();
        loop {
            for action in std::mem::take(&mut actions) {
                match action {
                    Action::Send(bytes) => wire.write(&bytes).await?,
                    Action::ConfirmPrimary => {
                        let primary = self.cluster_primary.as_ref().ok_or(Failure::Unconfirmed)?;
                        primary.confirm(self.timeout().min(REPLY_LIMIT.to_duration())).await?;
                    }
                    Action::Bind(led) => self.accept_term(led).await?,
                    Action::DiscardCachedId => {
                        self.with_role(|role| role.can_partial_resync = false)
                    }
                    Action::Fail(failure) => return Err(failure.into()),
                    Action::PartialResync { id } => {
                        self.end_failover();
                        return Ok(SyncMode::Partial(id));
                    }
                    Action::FullSync { id, offset, is_legacy } => {
                        self.end_failover();
                        let replid = id.map(tracing::field::display);
                        tracing::info!(replid, offset, "Full resync from primary");
                        return Ok(SyncMode::Full { id, offset, is_legacy });
                    }
                }
            }
            if let Some(line) = wire.take_line()? {
                machine.step(monotonic_millis(), Input::Line(&line), &mut actions);
                self.server.replication.origin.set(machine.primary_kind());
                self.may_use_wrong_transport &= matches!(actions[..], [Action::Fail(_)]);
                continue;
            }
            match timeout(stall::TICK.to_duration(), wire.read()).await {
                Ok(read) => read.map(|_| detector.end_silence())?,
                // The primary owes a reply or a keepalive, whatever this replica's offset is.
                Err(_) if self.has_stalled(&mut detector, wire, 0) => {
                    wire.stream.discard_unsent();
                    return Err(LinkError::Stalled);
                }
                Err(_) => machine.step(monotonic_millis(), Input::Tick, &mut actions),
            }
        }
    }

    fn handshake_params(&self) -> HandshakeParams {
        let settings = self.server.settings.load();
        let end = self.server.log.end();
        let announced = settings.replica_announce_port;
        let member = self.member(settings.min_replicas_to_ack > 0);
        let saves_file = async_load::needs_file(&self.server);
        let is_compressing = self.server.keyspace.compressor().is_on();
        self.with_role(|role| HandshakeParams {
            // A primary in a manual failover does not identify as a member: its target is not the
            // leader yet.
            member: member.filter(|_| role.failover != Failover::InProgress),
            auth: self.login(),
            port: if announced == 0 { settings.replication_port() } else { announced },
            ip: settings.replica_announce_ip.clone().filter(|ip| !ip.is_empty()),
            cached_position: role.can_partial_resync.then_some((role.identity.id, end)),
            is_failover: role.failover == Failover::InProgress,
            saves_file,
            takes_stored_form: is_compressing && !saves_file && !self.avoids_stored_form,
            primary: self.cluster_primary.as_ref().map(|primary| primary.expected.node),
            node: self.server.cluster.as_ref().map(|view| view.load().my_id()),
            timeout: Millis::from_secs(u64::from(settings.repl_timeout)),
        })
    }

    /// Completes a manual failover, if one is in progress: the target has accepted this node's
    /// PSYNC.
    fn end_failover(&self) {
        if self.with_role(|role| role.failover != Failover::None) {
            change(&self.server, |_| role::Input::FailoverDone);
            tracing::info!("FAILOVER succeeded: this node is now a replica");
        }
    }

    /// Continues the replication stream after a successful partial resync.
    fn resume(&self, id: Option<ReplId>) {
        change(&self.server, |end| role::Input::Resumed { id, end });
        self.server.notify_member(MemberEvent::PartialResync);
        let replid = id.map(tracing::field::display);
        let offset = self.server.log.end();
        tracing::info!(replid, offset, "Successful partial resynchronization with primary");
    }
}
