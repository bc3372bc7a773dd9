//! Enforcement of `maxmemory`, and of the databases' limits, for a planned batch.

use smallvec::SmallVec;

use crate::commands::Retry;
use crate::engine::allocations;
use crate::engine::eviction::{self, Allowance, EvictionContext, EvictionDriver, Headroom};
use crate::engine::plan::{Batch, Step};
use crate::engine::stage::WorkerRefs;
use crate::resp::Encoder;
use crate::spec::Flags;
use crate::state::conditions::Condition;
use crate::state::{Client, ClientFlags};

/// The growth estimate omits longer arguments, which already count toward `maxmemory` as input
/// buffers.
const COUNTED_ARG: usize = 64 * 1024;
/// Near a database's limit, a batch whose requests are larger than this is cut down to one. They
/// may only overwrite values, so eviction in advance could be in vain.
const BATCH_NEAR_LIMIT_MAX: u64 = 128 * 1024;

impl Batch<'_> {
    /// Makes a batch that may allocate wait while memory is full and eviction is postponed.
    #[inline]
    pub(super) fn await_eviction(
        &self,
        client: &Client,
        refs: &WorkerRefs<'_>,
    ) -> Result<(), Retry> {
        let Some(holder) = eviction::postponed_by(refs.server, refs.settings) else {
            return Ok(());
        };
        let is_full = refs.server.keyspace.accounting().used() > refs.settings.maxmemory;
        let grows =
            |step: &Step<'_>| step.flags.contains(Flags::DENY_OOM) && step.refusal.is_none();
        let allocates = self.needs.suspends || self.steps.iter().any(grows);
        if is_full && allocates && !client.is_trusted() {
            Err(Retry::After(holder))
        } else {
            Ok(())
        }
    }

    /// Evicts keys for the batch, and shortens the batch if memory is still short. Commands from
    /// the primary are exempt, because the primary has already admitted them. Returns what the
    /// batch may allocate, if that is limited.
    #[inline]
    pub(super) fn enforce_maxmemory(
        &mut self,
        client: &mut Client,
        out: &mut Encoder,
        driver: &mut EvictionDriver,
        refs: &mut WorkerRefs<'_>,
    ) -> Option<Allowance> {
        let WorkerRefs { lane, server, settings, clock, .. } = *refs;
        // A replica also trains the adaptive policy, so that it is ready for a promotion.
        if settings.maxmemory_policy.is_adaptive()
            && !server.conditions.load().contains(Condition::LOADING)
        {
            server.keyspace.adaptive().maintain(&server.keyspace, lane, refs.rng);
        }
        let helps = || eviction::helps_defragment(server, settings.maxmemory, client.is_trusted());
        allocations::report(server, lane, helps);
        if client.is_trusted() {
            return None;
        }
        let mut may_be_refused = false;
        if settings.maxmemory > 0 && self.may_write() {
            let bytes = self.request_bytes();
            if server.can_never_fit(bytes as usize, settings.maxmemory)
                && self.isolate_oversized(refs)
            {
                refs.conditions |= Condition::OUT_OF_MEMORY;
                return None;
            }
            if !settings.maxmemory_databases.is_empty()
                && (self.may_leave_database(client)
                    || exceeded_limit(client.db, bytes, refs).is_some())
            {
                may_be_refused = !self.enforce_database_limits(client, driver, refs);
            }
            if driver.kept.is_near_bound(&server.keyspace, settings, bytes) {
                refs.conditions |= Condition::NEAR_DATABASE_LIMIT;
            }
        }
        let turn = EvictionContext { server, settings, lane, clock, rng: refs.rng };
        let mut wanted = None;
        let room = driver.evict_for(turn, |bytes_max| {
            // A request that its database refuses must cost other databases no key.
            wanted = if may_be_refused { Some(0) } else { self.growth() };
            if wanted.is_some_and(|bytes| bytes > bytes_max) {
                self.shorten();
                wanted = self.growth();
            }
            wanted
        });
        if settings.maxmemory > 0 {
            eviction::write_eviction_notices(client, out);
        }
        if room != Headroom::Enough {
            self.shorten();
        }
        if room == Headroom::None {
            refs.conditions |= Condition::OUT_OF_MEMORY;
        }
        wanted.map(Allowance::new)
    }

    /// Evicts keys of the batch's databases until it fits their limits. If it may not fit, the
    /// admission checks decide for each command. Returns whether it fits the client's database.
    #[cold]
    fn enforce_database_limits(
        &mut self,
        client: &Client,
        driver: &mut EvictionDriver,
        refs: &mut WorkerRefs<'_>,
    ) -> bool {
        let WorkerRefs { server, settings, .. } = *refs;
        if client.carries_dataset() || !eviction::may_evict(server, settings) {
            return true;
        }
        if self.hides_its_databases(client) {
            refs.conditions |= Condition::NEAR_DATABASE_LIMIT;
        }
        let fits = self.enforce_limit_of(client.db, driver, refs);
        let others = self.needs.places.iter().map(|it| it.db).filter(|db| *db != client.db);
        let mut others: SmallVec<u8, 8> = others.collect();
        others.dedup();
        others.into_iter().for_each(|db| _ = self.enforce_limit_of(db, driver, refs));
        fits
    }

    /// Whether the plan does not show which databases the batch selects, or how much its
    /// transaction has queued for them.
    #[inline]
    fn hides_its_databases(&self, client: &Client) -> bool {
        self.needs.suspends || self.needs.exclusive || client.flags.contains(ClientFlags::MULTI)
    }

    /// Whether the batch may write to a database other than the client's.
    #[inline]
    fn may_leave_database(&self, client: &Client) -> bool {
        self.hides_its_databases(client) || !self.needs.places.is_empty()
    }

    fn enforce_limit_of(
        &mut self,
        db: u8,
        driver: &mut EvictionDriver,
        refs: &mut WorkerRefs<'_>,
    ) -> bool {
        let Some(limit) = exceeded_limit(db, self.request_bytes(), refs) else { return true };
        let WorkerRefs { lane, server, settings, clock, .. } = *refs;
        if self.request_bytes() > BATCH_NEAR_LIMIT_MAX.min(limit / 2) {
            self.shorten();
        }
        let turn = EvictionContext { server, settings, lane, clock, rng: refs.rng };
        let fits = driver.evict_within_limit(turn, (db, limit), self.request_bytes());
        if !fits {
            self.shorten();
            refs.conditions |= Condition::NEAR_DATABASE_LIMIT;
        }
        fits
    }

    /// The whole size of the requests that may allocate. A script may store its arguments.
    #[inline(always)]
    fn request_bytes(&self) -> u64 {
        let grows = Flags::DENY_OOM.union(Flags::MAY_REPLICATE);
        let growing = self.steps.iter().filter(|step| step.flags.intersects(grows));
        growing.map(|step| (step.request.bytes_total() + self.transaction_bytes) as u64).sum()
    }

    /// Leaves a request that can never fit alone in its batch, so that it gets OOM without evicting
    /// a key. Returns whether that request is the first.
    #[cold]
    fn isolate_oversized(&mut self, refs: &WorkerRefs<'_>) -> bool {
        let is_oversized = |step: &Step<'_>| {
            step.flags.intersects(Flags::DENY_OOM.union(Flags::MAY_REPLICATE))
                && refs.server.can_never_fit(step.request.bytes_total(), refs.settings.maxmemory)
        };
        let Some(index) = self.steps.iter().position(is_oversized) else { return false };
        if !eviction::may_evict(refs.server, refs.settings) || self.hostile {
            return false;
        }
        self.keep_first();
        index == 0
    }

    /// [`Batch::bytes_wanted`], or `None` if no request can write.
    fn growth(&self) -> Option<u64> {
        self.may_write().then(|| self.bytes_wanted())
    }

    #[inline]
    fn may_write(&self) -> bool {
        let writes = Flags::WRITE.union(Flags::DENY_OOM).union(Flags::MAY_REPLICATE);
        self.steps.iter().any(|step| step.flags.intersects(writes))
    }

    /// The size of the requests that may allocate: an estimate of how much the dataset will grow.
    fn bytes_wanted(&self) -> u64 {
        let grows = |step: &&Step<'_>| step.flags.contains(Flags::DENY_OOM);
        let transaction = self.transaction_bytes;
        let uncounted = |arg: &[u8]| if arg.len() > COUNTED_ARG { 0 } else { arg.len() };
        let bytes =
            |step: &Step<'_>| step.request.args().map(uncounted).sum::<usize>() + transaction;
        self.steps.iter().filter(grows).map(|step| bytes(step) as u64).sum()
    }

    /// Leaves all but the first request to later batches, if the batch may allocate.
    #[cold]
    fn shorten(&mut self) {
        if self.bytes_wanted() > 0 && !self.hostile {
            self.keep_first();
        }
    }
}

/// The limit of a database, if `bytes` more may not fit it.
#[inline]
fn exceeded_limit(db: u8, bytes: u64, refs: &WorkerRefs<'_>) -> Option<u64> {
    let limit = refs.settings.limit_of(db)?;
    (refs.server.keyspace.rough_bytes(db) + bytes > limit).then_some(limit)
}
