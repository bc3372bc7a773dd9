//! INFO's Persistence section: RDB saves, loading and the AOF.

use std::sync::atomic::{AtomicU64, Ordering};

use super::field::{Field, Value, always, counted, counter, gauge, text};
use super::reading::Reading;
use super::rule::Rule;
use crate::base::Millis;
use crate::state::Aof;
use crate::state::conditions::Condition;
use crate::state::persistence::Saves;
use crate::state::persistence::aof::Phase;
use crate::state::persistence::loading::Progress;

pub(super) const FIELDS: &[Field] = &[
    gauge("loading", "1 while the dataset is loading and is not served.", |it| {
        (it.saving().loading.is_some() && !it.saving().is_async_load).into()
    })
    .on_gateway(Rule::OnePrimary),
    gauge("async_loading", "1 while a full sync loads and the old dataset is served.", |it| {
        it.saving().is_async_load.into()
    })
    .on_gateway(Rule::OnePrimary),
    gauge("current_cow_peak", "Bytes that writers have copied for the current save.", |it| {
        it.saving().captured_bytes.into()
    }),
    gauge("current_cow_size", "Same as `current_cow_peak`.", |it| {
        it.saving().captured_bytes.into()
    }),
    always("current_cow_size_age", "0"),
    gauge("current_fork_perc", "Progress of the current save, in percent.", |it| {
        percent(it.saving().keys_done, it.saving().keys_total).into()
    })
    .on_gateway(Rule::Mean(&["current_save_keys_total"])),
    gauge("current_save_keys_processed", "Keys that the current save has written.", |it| {
        it.saving().keys_done.into()
    }),
    gauge("current_save_keys_total", "Total keys of the current save.", |it| {
        it.saving().keys_total.into()
    }),
    gauge(
        "rdb_changes_since_last_save",
        "Changes since the last save. Redis counts those of hash field expiry and consumer groups \
         differently.",
        |it| {
            let changes = it.server.stats.sum(|worker| &worker.dirty);
            it.server.persistence.unsaved(changes).into()
        },
    ),
    gauge("rdb_bgsave_in_progress", "1 during a background save. Full syncs do not count.", |it| {
        it.saving().in_background().is_some().into()
    })
    .on_gateway(Rule::Max),
    gauge("rdb_last_save_time", "Unix time of the last save in seconds.", |it| {
        it.saving().saves.last_saved.as_secs().into()
    })
    .on_gateway(Rule::Min),
    text("rdb_last_bgsave_status", "`ok`, or `err` if the last save failed.", |it| {
        status(!it.saving().saves.last_failed)
    })
    .on_gateway(Rule::Worst("ok")),
    gauge("rdb_saves_consecutive_failures", "Failed saves since the last good one.", |it| {
        it.saving().saves.failures.into()
    })
    .on_gateway(Rule::Max),
    gauge("rdb_last_bgsave_time_sec", "Duration of the last save, or -1.", |it| {
        or_minus_one(it.saving().saves.last_secs)
    })
    .on_gateway(Rule::Max),
    gauge("rdb_current_bgsave_time_sec", "Duration of the current save so far, or -1.", |it| {
        or_minus_one(it.saving().in_background().map(|began| it.monotonic.since(began).as_secs()))
    })
    .on_gateway(Rule::Max),
    counted(
        "rdb_saves",
        "Saves started. Full syncs do not count.",
        |it| it.saving().saves.count.into(),
        |server| server.persistence.saves.lock().count = 0,
    ),
    gauge("rdb_last_cow_size", "Bytes that writers copied for the last save.", |it| {
        it.saving().saves.last_captured_bytes.into()
    }),
    gauge("rdb_last_load_keys_expired", "Expired keys in the last RDB load.", |it| {
        load(&it.server.persistence.loaded.keys_expired).into()
    }),
    gauge("rdb_last_load_keys_loaded", "Keys loaded in the last RDB load.", |it| {
        load(&it.server.persistence.loaded.keys_loaded).into()
    }),
    gauge("aof_enabled", "The setting `appendonly`.", |it| it.settings.appendonly.into())
        .on_gateway(Rule::Min),
    gauge("aof_rewrite_in_progress", "1 during an AOF rewrite.", |it| {
        it.rewriting().is_under_way.into()
    })
    .on_gateway(Rule::Max),
    gauge("aof_rewrite_scheduled", "1 if an AOF rewrite is scheduled.", |it| {
        (it.rewriting().is_scheduled && !it.rewriting().is_under_way).into()
    })
    .on_gateway(Rule::Max),
    gauge("aof_last_rewrite_time_sec", "Duration of the last rewrite, or -1.", |it| {
        it.server.aof.rewrite_seconds.load(Ordering::Relaxed).into()
    })
    .on_gateway(Rule::Max),
    gauge("aof_current_rewrite_time_sec", "Duration of the current rewrite so far, or -1.", |it| {
        let began = Millis(load(&it.server.aof.rewrite_began));
        let is_under_way = it.rewriting().is_under_way;
        or_minus_one(is_under_way.then(|| it.monotonic.since(began).as_secs()))
    })
    .on_gateway(Rule::Max),
    text("aof_last_bgrewrite_status", "`ok`, or `err` if the last rewrite failed.", |it| {
        status(!it.server.aof.rewrite_failed.load(Ordering::Relaxed))
    })
    .on_gateway(Rule::Worst("ok")),
    counter("aof_rewrites", "Successful AOF rewrites.", |it| &it.aof.rewrites),
    counter("aof_rewrites_consecutive_failures", "Failed rewrites since the last success.", |it| {
        &it.aof.failures
    })
    .on_gateway(Rule::Max),
    text("aof_last_write_status", "`ok`, or `err` while the AOF cannot be written.", |it| {
        status(it.server.aof.failure().is_none())
    })
    .on_gateway(Rule::Worst("ok")),
    always("aof_last_cow_size", "0"),
    always("module_fork_in_progress", "0"),
    always("module_fork_last_cow_size", "0"),
    gauge("aof_current_size", "Bytes of the append-only files.", |it| {
        written(it).map(|aof| load(&aof.size)).into()
    }),
    gauge("aof_base_size", "Bytes of the AOF after the last rewrite.", |it| {
        written(it).map(|aof| load(&aof.base_size)).into()
    }),
    gauge("aof_pending_rewrite", "1 if an AOF rewrite is scheduled.", |it| {
        written(it).map(Aof::is_scheduled).into()
    })
    .on_gateway(Rule::Max),
    gauge("aof_buffer_length", "Bytes not yet written to the AOF.", |it| {
        written(it).map(|aof| aof.behind(it.server.log.write_position())).into()
    }),
    gauge("aof_pending_bio_fsync", "1 while an fsync of the AOF is running.", |it| {
        written(it).map(|aof| aof.is_syncing.load(Ordering::Relaxed)).into()
    })
    .on_gateway(Rule::Max),
    counted(
        "aof_delayed_fsync",
        "AOF writes that had to wait for an fsync.",
        |it| written(it).map(|aof| load(&aof.delayed_syncs)).into(),
        |server| server.aof.delayed_syncs.store(0, Ordering::Relaxed),
    ),
    gauge("loading_start_time", "Unix time in seconds at which loading began.", |it| {
        it.saving().loading.map(|progress| progress.began.as_secs()).into()
    })
    .on_gateway(Rule::OnePrimary),
    gauge("loading_total_bytes", "Total bytes to load.", |it| {
        it.saving().loading.map(|progress| progress.total).into()
    })
    .on_gateway(Rule::OnePrimary),
    gauge("loading_rdb_used_mem", "Memory use of the server that wrote the RDB.", |it| {
        let used = load(&it.server.persistence.loaded.used_memory);
        it.saving().loading.map(|_| used).into()
    })
    .on_gateway(Rule::OnePrimary),
    gauge("loading_loaded_bytes", "Bytes loaded so far.", |it| {
        it.saving().loading.map(|progress| progress.loaded).into()
    })
    .on_gateway(Rule::OnePrimary),
    gauge("loading_loaded_perc", "Progress of loading, in percent.", |it| {
        it.saving().loading.map(|progress| percent(progress.loaded, progress.total)).into()
    })
    .on_gateway(Rule::OnePrimary),
    gauge("loading_eta_seconds", "Estimated seconds until loading ends.", |it| {
        it.saving().loading.map(|progress| seconds_left(progress, it.now)).into()
    })
    .on_gateway(Rule::OnePrimary),
];

/// The state of the current save or load, and the results of earlier ones.
pub(super) struct Saving {
    saves: Saves,
    loading: Option<Progress>,
    /// The load is asynchronous: the old dataset is served meanwhile.
    is_async_load: bool,
    keys_done: u64,
    keys_total: u64,
    captured_bytes: u64,
}

impl Saving {
    pub(super) fn read(reading: &Reading<'_>) -> Saving {
        let server = reading.server;
        let saves = *server.persistence.saves.lock();
        let progress = &server.persistence.progress;
        let of_this = |counter| if saves.began.is_some() { load(counter) } else { 0 };
        let conditions = server.conditions.load();
        // Clients also get LOADING before and after the node reads a file, as while it creates its
        // first AOF. They take `loading:0` as the sign that it serves.
        let is_refusing = conditions.contains(Condition::LOADING);
        let without_file = Progress { began: reading.now, total: 0, loaded: 0 };
        Saving {
            saves,
            loading: server.loading.progress().or(is_refusing.then_some(without_file)),
            is_async_load: conditions.contains(Condition::ASYNC_LOADING),
            keys_done: of_this(&progress.keys_done),
            keys_total: of_this(&progress.keys_total),
            captured_bytes: of_this(&progress.captured_bytes),
        }
    }

    /// The start time of the current save, if it is a background save.
    fn in_background(&self) -> Option<Millis> {
        self.saves.began.filter(|_| self.saves.in_background)
    }
}

/// Whether an AOF rewrite is scheduled or running.
pub(super) struct Rewriting {
    is_scheduled: bool,
    is_under_way: bool,
}

impl Rewriting {
    pub(super) fn read(reading: &Reading<'_>) -> Rewriting {
        let aof = &reading.server.aof;
        // The first rewrite counts as scheduled as soon as `appendonly` is on, even if the AOF
        // thread has not noticed that yet.
        let is_loading = reading.server.conditions.load().contains(Condition::LOADING);
        let is_to_begin = reading.settings.appendonly && aof.phase() == Phase::Off && !is_loading;
        let is_scheduled = aof.is_scheduled() || is_to_begin;
        // Read this second, so that a scheduled rewrite that has just started is not missed.
        Rewriting { is_scheduled, is_under_way: aof.is_rewriting() }
    }
}

/// The AOF, unless it is off.
fn written<'a>(reading: &Reading<'a>) -> Option<&'a Aof> {
    Some(&reading.server.aof).filter(|aof| aof.phase() != Phase::Off)
}

fn load(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

fn status(is_well: bool) -> Value {
    if is_well { "ok" } else { "err" }.into()
}

fn or_minus_one(seconds: Option<u64>) -> Value {
    seconds.map_or(-1, |seconds| seconds as i64).into()
}

fn percent(part: u64, of: u64) -> f64 {
    if of == 0 { 0.0 } else { part as f64 * 100.0 / of as f64 }
}

fn seconds_left(Progress { began, total, loaded }: Progress, now: Millis) -> u64 {
    let elapsed = now.since(began).as_secs();
    (elapsed.saturating_mul(total.saturating_sub(loaded)) / loaded.max(1)).max(1)
}
