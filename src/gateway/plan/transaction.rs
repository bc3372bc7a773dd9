//! Transactions. The gateway queues the commands itself and sends them all at EXEC, so that it can
//! retry the whole transaction on another node.
//!
//! With `gateway-split-transactions`, each slot's commands form a *block* of their own. Blocks are
//! never grouped by node, or what is atomic would change with the next rebalancing. The blocks
//! that push run last, so that no worker pops the ID of a job that is not stored yet.
//!
//! In a whole database, the blocks are joined again at EXEC. So a transaction can be queued before
//! its database's placement is known.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::keys::Pieces;
use super::watch::{FailedWatch, Location};
use super::{Call, Modes, Nature, OK, Planned, Planner, may_write, session_effect, stores_payload};
use crate::base::Slot;
use crate::cluster::placement::Gathering;
use crate::commands::gateway::gathering::{self, GATHERING, SHARD_CHANNEL};
use crate::commands::gateway::refusals::USES_DATA;
use crate::commands::gateway::sharding::needs_all_shards;
use crate::commands::gateway::{CROSS_SLOT, check_nested};
use crate::commands::{Registered, admission};
use crate::config::kind::DatabasePolicy;
use crate::gateway::effect::Effect;
use crate::gateway::outcome::Class;
use crate::gateway::part::{Block, Payload, Target};
use crate::gateway::reply::{Element, Reply, SplitElement};
use crate::gateway::round::Basis;
use crate::gateway::round::{Kind, Payloads};
use crate::gateway::steps::{Epilogue, Steps};
use crate::keyspace::kept::names;
use crate::resp::scanner;
use crate::spec::{CmdError, CmdResult, Flags, Group, Properties, Route};
use crate::state::metrics::incompatible::{Conflict, KeySpan, Reason};

const NOT_SPLIT: CmdError = CmdError::text(
    "CROSSSLOT Keys in request don't hash to the same slot. Give them the same {hash tag}, or use \
     a cluster with cluster-single-shard yes. If the transaction need not be atomic across slots, \
     set gateway-split-transactions yes",
);
const INDIVISIBLE: CmdError = CmdError::text(
    "CROSSSLOT Keys in request don't hash to the same slot. A transaction is not split if it \
     follows WATCH, publishes, or has a command without keys. Give the keys the same {hash tag}",
);

const OF_QUEUE: CmdError = CmdError::text(
    "CROSSSLOT Keys in request don't hash to the same slot. A transaction is not split if it names \
     a job, or writes a queue in a database with its own policy. Give the keys the same \
     {hash tag}, or use a cluster with cluster-single-shard yes",
);

/// The requests since MULTI.
#[derive(Debug)]
pub(super) struct Transaction {
    /// At least one block. Commands without keys are in the first.
    blocks: Vec<Block>,
    /// The index of each slot's block.
    by_slot: BTreeMap<Slot, usize>,
    /// The source of each command's element in the reply.
    elements: Vec<Element>,
    /// The approximate memory of all of the above.
    bytes: usize,
    /// The flags of all commands together.
    flags: Flags,
    /// Each of its commands may run twice.
    has_only_reads: bool,
    /// The transaction must have one block. A message, for example, could otherwise overtake the
    /// writes that it announces.
    is_indivisible: bool,
    /// It must have one block too, because a failure of one part would tear a queue.
    is_of_queue: bool,
    /// One of its commands may store the payload of a job.
    has_payload: bool,
    /// The watched and the queued keys. On a single shard, `by_slot` does not show their slots.
    keys: KeySpan,
    /// It has been recorded as incompatible with several shards.
    is_recorded: bool,
    /// The first rule of several shards that it breaks, and its error. It needs its database whole.
    refusal: Option<Box<(Conflict, CmdError)>>,
    /// The target of a block without a slot. It may move only if each of its commands may.
    without_slot: Target,
    flushes_scripts: bool,
    has_failed: bool,
    /// The reason that EXEC then gives, if no earlier reply may have given one.
    reason: Option<CmdError>,
    /// The effect of a SELECT that it has refused. Its EXEC counts as that SELECT.
    select: Option<Effect>,
    /// It has refused another change of the connection's state, on which a library may rely.
    closes: bool,
    /// Its commands for every node, which run after the others.
    epilogue: Epilogue,
}

impl Transaction {
    fn new() -> Transaction {
        let mut transaction = Transaction {
            blocks: Vec::with_capacity(1),
            by_slot: BTreeMap::new(),
            elements: Vec::new(),
            bytes: 0,
            flags: Flags::empty(),
            has_only_reads: true,
            is_indivisible: false,
            is_of_queue: false,
            has_payload: false,
            keys: KeySpan::default(),
            is_recorded: false,
            refusal: None,
            without_slot: Target::Any,
            flushes_scripts: false,
            has_failed: false,
            reason: None,
            select: None,
            closes: false,
            epilogue: Epilogue::default(),
        };
        transaction.begin_block();
        transaction
    }

    fn begin_block(&mut self) {
        self.blocks.push(Block::default());
        self.bytes += size_of::<Block>();
        self.append(self.blocks.len() - 1, [&b"MULTI"[..]].into_iter());
    }

    /// The index of the block for a slot. The first slot shares the block of commands without keys.
    fn block_of(&mut self, slot: Option<Slot>) -> usize {
        let Some(slot) = slot else { return 0 };
        let next = self.by_slot.len();
        let index = *self.by_slot.entry(slot).or_insert(next);
        if index == self.blocks.len() {
            self.begin_block();
        }
        index
    }

    fn append<'a>(&mut self, index: usize, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        let block = &mut self.blocks[index];
        let before = block.encoded.len();
        block.encoded.request(args);
        block.count += 1;
        self.bytes += block.encoded.len() - before + size_of::<Element>();
    }

    fn add_whole(&mut self, call: &Call<'_>, slot: Option<Slot>) -> &mut Block {
        let index = self.block_of(slot);
        self.append(index, call.request.args());
        self.elements.push(Element::Whole(index));
        let block = &mut self.blocks[index];
        block.pushes |= call.command.spec.has(Properties::PUSHES);
        block
    }

    fn add_pieces(&mut self, pieces: Pieces<'_>, flags: Flags) {
        let mut parts = Vec::with_capacity(pieces.by_slot.len());
        for (slot, args) in pieces.by_slot {
            let index = self.block_of(Some(slot));
            self.append(index, args.into_iter());
            parts.push(index);
        }
        let split = SplitElement { parts, reply: pieces.reply, may_write: may_write(flags) };
        self.elements.push(Element::Split(Box::new(split)));
    }

    /// Adds a command's keys. Returns the rule of several shards that the command breaks, and its
    /// error.
    fn add_keys(
        &mut self,
        call: &Call<'_>,
        keys: &KeySpan,
        may_split: bool,
    ) -> Option<(Reason, CmdError)> {
        if let Some(error) = needs_all_shards(call.command) {
            return Some((Reason::AllShards, error));
        }
        let can_split = matches!(call.command.route, Route::Split(_));
        let error = if keys.spans_slots() && !(can_split && may_split) {
            if can_split && !self.is_indivisible { NOT_SPLIT } else { CROSS_SLOT }
        } else if self.has_failed {
            return None;
        } else {
            self.keys.extend(keys);
            self.is_indivisible |=
                keys.first_slot().is_none() || call.command.flags.contains(Flags::PUBSUB);
            match (self.keys.spans_slots(), self.is_indivisible, may_split) {
                (true, true, true) => INDIVISIBLE,
                (true, true, false) => CROSS_SLOT,
                (true, false, false) => NOT_SPLIT,
                (true, false, true) if self.is_of_queue => OF_QUEUE,
                (true, false, true) | (false, ..) => return None,
            }
        };
        Some((Reason::SeveralSlots, error))
    }

    /// Describes the transaction, one of whose commands breaks a rule.
    fn conflict(&self, call: &Call<'_>, reason: Reason) -> Conflict {
        let own = call.conflict(reason);
        let keys = if own.keys.spans_slots() { own.keys } else { self.keys.clone() };
        Conflict { command: "multi", call: Some(own.command), keys, ..own }
    }

    /// The number of its commands.
    fn len(&self) -> usize {
        self.elements.len() + self.epilogue.len()
    }

    fn is_split(&self) -> bool {
        self.blocks.len() > 1
    }

    /// One block with all commands in their order, and the rule for its reply.
    fn join(&self) -> (Reply, Payload) {
        let buffers = Vec::from_iter(self.blocks.iter().map(|block| {
            let mut bytes = Vec::with_capacity(block.encoded.len());
            block.encoded.for_each_piece(|piece| bytes.extend_from_slice(piece));
            bytes
        }));
        // Each block begins with MULTI.
        let mut commands = Vec::from_iter(buffers.iter().map(|it| scanner::frames(it).skip(1)));
        let mut joined = Block { count: 2, ..Block::default() };
        joined.encoded.request([&b"MULTI"[..]].into_iter());
        let mut elements = Vec::with_capacity(self.elements.len());
        for element in &self.elements {
            let (sources, element) = match element {
                Element::Whole(index) => (std::slice::from_ref(index), Element::Whole(0)),
                Element::Split(split) => {
                    (&split.parts[..], Element::Split(Box::new(split.in_one_part())))
                }
            };
            for &index in sources {
                joined.encoded.raw(commands[index].next().expect("the block has the command"));
                joined.count += 1;
            }
            elements.push(element);
        }
        joined.encoded.request([&b"EXEC"[..]].into_iter());
        joined.scripts =
            self.blocks.iter().flat_map(|block| block.scripts.iter().cloned()).collect();
        let has_pieces = elements.iter().any(|it| matches!(it, Element::Split(_)));
        let reply = if has_pieces { Reply::Transaction(elements) } else { Reply::Relayed };
        (reply, Payload::Transaction(Box::new(joined)))
    }

    /// The rule for the reply, and each block with its slot.
    fn finish(&mut self) -> (Reply, impl Iterator<Item = (Option<Slot>, Payload)> + use<>) {
        let mut slots = vec![None; self.blocks.len()];
        for (&slot, &index) in &self.by_slot {
            slots[index] = Some(slot);
        }
        (0..self.blocks.len()).for_each(|index| self.append(index, [&b"EXEC"[..]].into_iter()));
        let reply = if self.is_split() {
            Reply::Transaction(std::mem::take(&mut self.elements))
        } else {
            Reply::Relayed
        };
        let payloads = std::mem::take(&mut self.blocks)
            .into_iter()
            .map(|block| Payload::Transaction(Box::new(block)));
        (reply, slots.into_iter().zip(payloads))
    }
}

impl Modes {
    /// Whether the client has sent MULTI or WATCH, and not yet EXEC.
    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_some() || self.watch.is_some()
    }

    /// The number of commands that the open transaction has queued, if there is one.
    #[inline]
    pub fn queued(&self) -> Option<usize> {
        self.transaction.as_ref().map(|it| it.len())
    }

    /// Frees the commands of the open transaction, and makes its EXEC fail for this reason. Returns
    /// whether it had any.
    pub fn free_transaction(&mut self, reason: &CmdError) -> bool {
        let Some(transaction) = self.transaction.as_mut().filter(|it| it.len() > 0) else {
            return false;
        };
        let Transaction { select, closes, .. } = **transaction;
        let reason = Some(reason.clone());
        **transaction =
            Transaction { has_failed: true, reason, select, closes, ..Transaction::new() };
        true
    }

    pub fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |it| it.bytes)
    }
}

impl Planner<'_, '_> {
    pub(super) fn multi(&mut self) -> Planned {
        if self.modes.transaction.is_some() {
            return self.fail(&CmdError::text("ERR MULTI calls can not be nested"));
        }
        let mut transaction = Box::new(Transaction::new());
        if let Some(watch) = self.modes.watch {
            transaction.block_of(watch.slot);
            transaction.is_indivisible = true;
            transaction.keys = self.modes.watched_keys();
            transaction.is_recorded = transaction.keys.spans_slots();
            if transaction.is_recorded && self.is_sharded() {
                let conflict =
                    Conflict::new(Reason::SeveralSlots, "multi", transaction.keys.clone());
                transaction.refusal = Some(Box::new((conflict, INDIVISIBLE)));
            }
        }
        self.modes.transaction = Some(transaction);
        self.reply(OK)
    }

    #[inline(never)]
    pub(super) fn queue(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        let command = call.command;
        let transaction = self.modes.transaction.as_mut().expect("a transaction is open");
        check_nested(command).inspect_err(|_| transaction.closes |= changes_connection(command))?;
        if command.route == Route::EveryNode {
            if !transaction.has_failed {
                transaction.bytes += transaction.epilogue.push(transaction.len(), call.request);
            }
            return Ok(self.confirm_queued());
        }
        let keys = call.keys();
        let names_queue = self.note_queue(call);
        let may_split = self.check_sharding(call, &keys)?;
        let (slot, pieces) = match command.route {
            _ if !self.is_sharded() => (None, None),
            Route::Split(merge) if may_split && keys.spans_slots() => {
                (None, Some(Pieces::of(call, merge)?))
            }
            _ => (keys.first_slot(), None),
        };
        let needs_first = slot.is_none() && self.target_without_slot(call) == Target::First;
        let is_scripting = command.spec.group == Group::Scripting;
        let script = is_scripting.then(|| self.note_script(call)).flatten();
        let script = script.filter(|_| call.has_digest());
        if let Some(transaction) = self.modes.transaction.as_mut().filter(|it| !it.has_failed) {
            if let Some(pieces) = pieces {
                transaction.add_pieces(pieces, command.flags);
            } else {
                let block = transaction.add_whole(call, slot);
                block.names_queue |= names_queue;
                let scripts = &mut block.scripts;
                let is_new = |it: &_| scripts.last().is_none_or(|last| !Arc::ptr_eq(last, it));
                let script = script.filter(is_new);
                scripts.extend(script);
            }
            if needs_first {
                transaction.without_slot = Target::First;
            }
            transaction.flags |= command.flags;
            transaction.has_payload |= stores_payload(command);
            transaction.has_only_reads &= Class::of(command) == Class::Read;
            transaction.flushes_scripts |= command.spec.has(Properties::FLUSHES_SCRIPTS);
        }
        Ok(self.confirm_queued())
    }

    /// Records whether a command ties the open transaction to a queue. Returns whether one of its
    /// keys has the name of a queue library's.
    fn note_queue(&mut self, call: &Call<'_>) -> bool {
        let Call { command, request, .. } = *call;
        let (mut names_queue, mut names_job) = (false, false);
        admission::each_routed_key(command, request, |key| {
            let is_named = names::may_be_of_queue(key);
            names_queue |= is_named;
            names_job |= is_named && names::may_be_job(key);
        });
        let policy = self.cx.settings.maxmemory_databases.of(self.cx.client.db).policy;
        let writes_protected_queue = command.flags.contains(Flags::WRITE)
            && matches!(command.spec.group, Group::List | Group::SortedSet | Group::Stream)
            && !DatabasePolicy::lets_evict(policy, false);
        let transaction = self.modes.transaction.as_mut().expect("a transaction is open");
        transaction.is_of_queue |= names_job || writes_protected_queue;
        names_queue
    }

    fn confirm_queued(&mut self) -> Planned {
        match self.modes.queued_bytes() as u64 > self.cx.settings.client_query_buffer_limit {
            true => Planned::Fatal,
            false => self.reply(b"+QUEUED\r\n"),
        }
    }

    /// Checks that several shards allow a command with these keys in the open transaction, or will
    /// once its EXEC has gathered the database. Returns whether the transaction can still be split.
    fn check_sharding(&mut self, call: &Call<'_>, keys: &KeySpan) -> CmdResult<bool> {
        let may_split = self.cx.settings.gateway_split_transactions;
        let transaction = self.modes.transaction.as_mut().expect("a transaction is open");
        let Some((reason, error)) = transaction.add_keys(call, keys, may_split) else {
            return Ok(may_split && transaction.refusal.is_none());
        };
        let conflict = transaction.conflict(call, reason);
        let gathering = self.gathering_for(&conflict);
        let is_deferred =
            gathering == Gathering::Waits || (self.round.is_undivided && conflict.is_served_whole);
        let transaction = self.modes.transaction.as_mut().expect("a transaction is open");
        if is_deferred {
            transaction.refusal.get_or_insert_with(|| Box::new((conflict, error)));
            return Ok(false);
        }
        // A transaction is recorded only once.
        if !std::mem::replace(&mut transaction.is_recorded, true) {
            self.cx.record_refusal(conflict);
        }
        if self.is_sharded() {
            Err(gathering::explain(error, self.round.db, &gathering))
        } else {
            Ok(false)
        }
    }

    pub(super) fn exec(&mut self) -> Planned {
        let Some(transaction) = self.modes.transaction.take() else {
            return self.fail(&CmdError::text("ERR EXEC without MULTI"));
        };
        let effect = transaction.closes.then_some(Effect::Close).or(transaction.select);
        // The failure of a WATCH would be forgotten if an earlier request were planned again.
        let must_lead = self.modes.failed_watch.is_some() && self.round.basis != Basis::Nothing;
        if must_lead || effect.is_some_and(|effect| !self.round.admits_effect(effect)) {
            return self.postpone(transaction);
        }
        if let Some(Effect::Select(number)) = transaction.select
            && number != i64::from(self.cx.client.db)
        {
            self.cx.client.refuse_select(number, self.cx.settings);
        }
        if transaction.has_failed {
            self.modes.end_watch();
            return self
                .fail(&transaction.reason.as_ref().map_or(CmdError::ExecAbort, CmdError::of_exec));
        }
        if let Some(failed) = self.modes.failed_watch {
            return self.abort_after(failed);
        }
        let location = self.modes.watch.map(|watch| watch.location(self.layout));
        let uses_channels = transaction.flags.contains(Flags::SHARD_CHANNELS);
        let uses_keys = location.is_some()
            || transaction.flags.intersects(USES_DATA)
            || (!uses_channels && !transaction.by_slot.is_empty());
        let is_at_home =
            self.is_sharded() && self.layout.view.placement.whole.contains(self.round.db);
        match &transaction.refusal {
            _ if uses_channels && uses_keys && is_at_home => {
                self.refuse_exec(&SHARD_CHANNEL.of_exec())
            }
            Some(refusal) if self.is_divided() || uses_channels => {
                let (conflict, error) = Clone::clone(&**refusal);
                let conflict = Conflict { is_served_whole: !uses_channels, ..conflict };
                match self.gather(conflict, error) {
                    Ok(planned) => {
                        self.modes.transaction = Some(transaction);
                        planned
                    }
                    Err(error) => {
                        self.refuse_exec(&if error == GATHERING { error } else { error.of_exec() })
                    }
                }
            }
            _ if location == Some(Location::Unknown) => self.abort_after(FailedWatch::Moved),
            _ if (self.round.is_undivided && uses_keys)
                || (location.is_some() && self.is_sharded()) =>
            {
                self.exec_joined(transaction, location)
            }
            _ => self.exec_blocks(transaction),
        }
    }

    fn postpone(&mut self, transaction: Box<Transaction>) -> Planned {
        self.modes.transaction = Some(transaction);
        Planned::Later
    }

    fn refuse_exec(&mut self, error: &CmdError) -> Planned {
        self.modes.end_watch();
        self.fail(error)
    }

    /// Plans the EXEC of a transaction that runs as one block, and may have to be planned again: in
    /// a whole database, or after WATCH, which may move.
    fn exec_joined(&mut self, transaction: Box<Transaction>, watch: Option<Location>) -> Planned {
        let is_plain = watch.is_none()
            && !transaction.flushes_scripts
            && transaction.epilogue.len() == 0
            && !transaction.flags.contains(Flags::PUBSUB);
        let kind = if is_plain { Kind::Slots } else { Kind::Alone };
        if !self.round.admits(kind) {
            return self.postpone(transaction);
        }
        let target = match watch {
            Some(Location::Node(node)) => node.map(Target::Node),
            Some(Location::Moved(slot)) => Some(Target::Slot(slot)),
            _ => Some(Target::Slot(Slot::HOME)),
        };
        let (reply, payload) = transaction.join();
        let index = self.round.len();
        let planned = self.send_transaction(
            &transaction,
            (kind, reply),
            target.map(|it| (it, payload)).into_iter(),
        );
        if matches!(watch, Some(Location::Moved(_))) {
            self.round.adopt_watches();
        }
        if self.round.is_undivided && watch.is_none() {
            self.assume(planned, Basis::Undivided);
        }
        self.begin_epilogue(transaction.epilogue.clone());
        self.round.request_bytes += transaction.bytes;
        self.modes.sent_transactions.push((index, transaction));
        planned
    }

    /// Plans an EXEC with one part for each block.
    fn exec_blocks(&mut self, mut transaction: Box<Transaction>) -> Planned {
        let watch = self.modes.watch;
        let pushes = transaction.blocks.iter().filter(|block| block.pushes).count();
        let defers_pushes = (1..transaction.blocks.len()).contains(&pushes);
        let kind = match watch {
            Some(_) => Kind::Alone,
            None if defers_pushes => Kind::Alone,
            None if transaction.flushes_scripts || transaction.epilogue.len() > 0 => Kind::Alone,
            None if transaction.by_slot.is_empty() => Kind::First,
            None if transaction.flags.contains(Flags::PUBSUB) => Kind::Alone,
            None => Kind::Slots,
        };
        let only_slot =
            transaction.by_slot.keys().next().copied().filter(|_| !transaction.is_split());
        let payloads = self.round.payloads;
        let may_overtake =
            only_slot.map_or(payloads != Payloads::None, |it| payloads.may_be_overtaken_by(it));
        if (pushes > 0 && may_overtake) || !self.round.admits(kind) {
            return self.postpone(transaction);
        }
        if transaction.has_payload && self.is_sharded() {
            self.round.payloads.add(only_slot);
        }
        let without_slot = transaction.without_slot;
        let owner_of = |slot: Option<Slot>| slot.map_or(without_slot, Target::Slot);
        let target = |slot| watch.map_or(Some(owner_of(slot)), |it| it.node.map(Target::Node));
        let (reply, blocks) = transaction.finish();
        let parts = blocks.filter_map(|(slot, payload)| Some((target(slot)?, payload)));
        let planned = self.send_transaction(&transaction, (kind, reply), parts);
        if defers_pushes {
            self.round.defer_pushes();
        }
        self.begin_epilogue(transaction.epilogue);
        planned
    }

    /// Adds the parts of a transaction to a round that admits them.
    fn send_transaction(
        &mut self,
        transaction: &Transaction,
        (kind, reply): (Kind, Reply),
        parts: impl Iterator<Item = (Target, Payload)>,
    ) -> Planned {
        let is_watched = self.modes.watch.is_some();
        self.round.effect = is_watched.then_some(Effect::WatchedExec);
        self.round.changes_nodes = transaction.flushes_scripts;
        let flushes =
            if transaction.flushes_scripts { self.flushes_of_other_nodes() } else { Vec::new() };
        let class =
            if transaction.has_only_reads && !is_watched { Class::Read } else { Class::Write };
        self.add((kind, Nature { flags: transaction.flags, class }), reply, parts.chain(flushes))
    }

    fn begin_epilogue(&mut self, epilogue: Epilogue) {
        if epilogue.len() > 0 {
            self.modes.steps = Some(Box::new(Steps::Epilogue(epilogue)));
            self.round.keep_last_reply();
        }
    }

    pub(super) fn discard(&mut self) -> Planned {
        match self.modes.transaction.take() {
            Some(_) => self.unwatch(),
            None => self.fail(&CmdError::text("ERR DISCARD without MULTI")),
        }
    }

    /// Fails the open transaction because a request was rejected. Returns that request's error.
    pub(super) fn abort_transaction(
        &mut self,
        call: Option<&Call<'_>>,
        error: CmdError,
    ) -> CmdError {
        if call.is_none_or(|call| call.command.route != Route::Exec) {
            if let Some(transaction) = &mut self.modes.transaction {
                let select = call.map(session_effect).filter(|it| matches!(it, Effect::Select(_)));
                transaction.select = select.or(transaction.select);
                transaction.has_failed = true;
            }
            return error;
        }
        if self.modes.transaction.take().is_some() {
            self.modes.end_watch();
        }
        error.of_exec()
    }
}

/// Whether a command changes what its connection's later requests do or get: their user, protocol,
/// replies, messages or invalidations.
fn changes_connection(command: &Registered) -> bool {
    match command.route {
        Route::Session => command.flags.contains(Flags::NO_AUTH),
        Route::Reply | Route::Monitor | Route::Subscribe | Route::Unsubscribe | Route::Tracking => {
            true
        }
        _ => false,
    }
}
