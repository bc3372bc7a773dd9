use super::*;
use crate::engine::testing::{Local, show};
use crate::engine::unix_millis;
use crate::state::memory::sampler::Resources;

const LIMIT: u64 = 1 << 20;
const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.";

fn local(policy: MaxmemoryPolicy) -> Local {
    let settings = Settings { maxmemory: LIMIT, maxmemory_policy: policy, ..Settings::default() };
    Local::with_settings(settings)
}

/// Writes 1 KB values until they total twice the limit. Returns the number of refused writes.
fn overfill(local: &mut Local, extra: &[&str]) -> usize {
    overfill_to(local, LIMIT, extra)
}

/// As [`overfill`], on a node with another limit.
fn overfill_to(local: &mut Local, limit: u64, extra: &[&str]) -> usize {
    let value = "v".repeat(1000);
    let mut refused = 0;
    for n in 0..2 * LIMIT / 1000 {
        let name = format!("k{n}");
        let command = [&["SET", &name, &value], extra].concat();
        let reply = show(&local.run(&command));
        assert!(reply == "+OK" || reply == OOM, "{reply}");
        refused += usize::from(reply == OOM);
        assert!(local.server.keyspace.accounting().used() <= limit + 2048);
    }
    refused
}

fn evicted(local: &Local) -> u64 {
    local.server.stats.of_database(0, |it| &it.evicted_keys)
}

#[test]
fn more_tenacity_is_more_time() {
    let times: Vec<Duration> = (0..=100).map(round_duration).collect();
    assert_eq!(times[0], Duration::ZERO);
    assert_eq!(times[10], Duration::from_micros(500));
    assert_eq!(times[20], Duration::from_millis(1));
    assert!(times.array_windows().all(|[one, next]| one < next));
}

#[test]
fn every_policy_for_all_keys_keeps_to_the_limit() {
    use MaxmemoryPolicy::{AllkeysAdaptive, AllkeysLfu, AllkeysLru, AllkeysRandom, AllkeysS3fifo};
    for policy in [AllkeysLru, AllkeysLfu, AllkeysRandom, AllkeysS3fifo, AllkeysAdaptive] {
        let mut local = local(policy);
        assert_eq!(overfill(&mut local, &[]), 0);
        assert!(evicted(&local) > LIMIT / 2000);
        assert!(
            local.server.keyspace.accounting().used() > LIMIT * 95 / 100,
            "no more than needed"
        );
    }
}

/// Writes 1 KB under a new key, and refills the reserve as a worker does. Returns the numbers of
/// keys that were evicted before the reply and after it.
fn write_and_refill(local: &mut Local, key: &str) -> (u64, u64) {
    let before = evicted(local);
    local.run(&["SET", key, &"v".repeat(1000)]);
    let at_reply = evicted(local);
    if local.worker.is_refill_due() {
        local.worker.refill_reserve();
    }
    assert!(!local.worker.is_refill_due(), "one write causes one refill");
    (at_reply - before, evicted(local) - at_reply)
}

#[test]
fn writes_evict_in_batches_after_their_replies_unless_a_correction_exceeds_the_reserve() {
    const LARGE: u64 = 64 << 20;
    let maxmemory_policy = MaxmemoryPolicy::AllkeysLru;
    let settings = Settings {
        maxmemory: LARGE,
        maxmemory_policy,
        maxmemory_eviction_tenacity: 100,
        ..Settings::default()
    };
    let mut local = Local::with_settings(settings);
    let server = std::sync::Arc::clone(&local.server);
    let meter = server.keyspace.accounting();
    meter.add_external((LARGE - LIMIT) as i64);
    for n in 0..2000 {
        write_and_refill(&mut local, &format!("k{n}"));
    }
    let reserve = reserve(LARGE);
    for (correction, fits) in [(0, true), (reserve / 2, true), (reserve * 2, false)] {
        meter.add_external(correction as i64);
        let write = |n| {
            let counts = write_and_refill(&mut local, &format!("{correction}:{n}"));
            assert!(meter.used() <= LARGE);
            counts
        };
        let (before, after): (Vec<_>, Vec<_>) = (0..100).map(write).unzip();
        assert_eq!(before.iter().all(|&keys| keys == 0), fits, "{before:?}");
        let sizes = REFILL_KEYS / 2..=REFILL_KEYS * 3 / 2;
        assert!(after.iter().all(|keys| *keys == 0 || sizes.contains(keys)), "{after:?}");
        assert!((reserve / 2..reserve + 4096).contains(&(LARGE - meter.used())), "it is refilled");
    }
    local.run(&["SET", "last", "v"]);
    let before = evicted(&local);
    meter.add_external(reserve as i64);
    assert!(local.worker.is_refill_due());
    meter.add_external(-(reserve as i64));
    local.worker.refill_reserve();
    assert_eq!(evicted(&local), before, "a buffer that was returned causes no eviction");
}

#[test]
fn volatile_policies_refuse_when_nothing_volatile_is_left() {
    use MaxmemoryPolicy::{
        VolatileAdaptive, VolatileLfu, VolatileLru, VolatileRandom, VolatileTtl,
    };
    for policy in [VolatileLru, VolatileLfu, VolatileRandom, VolatileTtl, VolatileAdaptive] {
        let mut local = local(policy);
        assert_eq!(overfill(&mut local, &["EX", "1000"]), 0);
        assert!(overfill(&mut local, &[]) > 0);
        assert_eq!(local.server.keyspace.counts(0).1, 0);
        assert_eq!(show(&local.run(&["SET", "k", "v"])), OOM);
        assert_eq!(show(&local.run(&["GET", "nosuch"])), "nil");
    }
}

#[test]
fn without_eviction_writes_are_refused_until_there_is_room() {
    let mut local = local(MaxmemoryPolicy::NoEviction);
    assert!(overfill(&mut local, &[]) > 0);
    assert_eq!(evicted(&local), 0);
    // Within one pipeline, the memory freed by a deletion is available to the next write.
    let replies = local.feed(b"SET a 1\r\nDEL k0 k1 k2\r\nSET a 1\r\n");
    let replies: Vec<String> = replies.iter().map(show).collect();
    assert_eq!(replies, [OOM, ":3", "+OK"]);
}

/// A memory sample taken during a flush includes memory that is about to be freed.
#[test]
fn stale_memory_sample_does_not_cause_oom() {
    for policy in [MaxmemoryPolicy::AllkeysRandom, MaxmemoryPolicy::NoEviction] {
        let mut local = local(policy);
        local.server.memory.set_probe(|latest| Resources { allocated: 1000, ..latest });
        let wrong = |_: &Resources| Resources { allocated: 2 * LIMIT, ..Resources::default() };
        let memory = &local.server.memory;
        let now = unix_millis();
        memory.update(now, &local.server, wrong);
        // With so slow a sample, the next regular one would be due only after a hundred seconds.
        memory.note_cost(Duration::from_secs(1));
        local.advance_clock(Millis::from_secs(50));
        local.check("SET k v => +OK");
    }
}

#[test]
fn object_freq_and_idletime_depend_on_the_policy() {
    use MaxmemoryPolicy::{AllkeysAdaptive, AllkeysLfu, AllkeysLru, AllkeysS3fifo};
    for policy in [AllkeysLru, AllkeysLfu, AllkeysS3fifo, AllkeysAdaptive] {
        let mut local = local(policy);
        local.check("SET k v => +OK\n GET k => \"v\"");
        let frequency = local.run(&["OBJECT", "FREQ", "k"]);
        let idle = local.run(&["OBJECT", "IDLETIME", "k"]);
        let frequency = show(&frequency);
        let idle = show(&idle);
        match policy {
            AllkeysLru => assert!(idle == ":0" && frequency.starts_with("-ERR An LFU"), "{idle}"),
            AllkeysLfu => assert!(frequency == ":6" && idle.starts_with("-ERR An LFU"), "{idle}"),
            AllkeysAdaptive => assert!(frequency == ":0" && idle.starts_with("-ERR An adaptive")),
            _ => assert!(frequency == ":1" && idle.starts_with("-ERR An S3-FIFO"), "{idle}"),
        }
    }
}

#[test]
fn a_policy_can_be_changed_with_keys_present() {
    use MaxmemoryPolicy::{AllkeysAdaptive, AllkeysLfu, AllkeysLru, AllkeysS3fifo};
    let mut local = local(AllkeysLru);
    for policy in [AllkeysS3fifo, AllkeysLfu, AllkeysAdaptive, AllkeysS3fifo, AllkeysLru] {
        assert_eq!(overfill(&mut local, &[]), 0);
        let before = Settings::clone(&local.server.settings());
        let after = Settings { maxmemory_policy: policy, ..before };
        local.server.apply_settings(std::sync::Arc::new(after));
    }
    assert_eq!(overfill(&mut local, &[]), 0);
}

#[test]
fn a_pipeline_of_large_values_stays_within_the_limit() {
    for policy in [MaxmemoryPolicy::AllkeysLru, MaxmemoryPolicy::NoEviction] {
        let mut local = local(policy);
        let mut pipeline = String::new();
        for n in 0..40 {
            pipeline += &format!("SET k{n} {}\r\n", "v".repeat(60_000));
        }
        assert_eq!(local.feed(pipeline.as_bytes()).len(), 40);
        assert!(local.server.keyspace.accounting().used() <= LIMIT + 70_000, "one value at most");
    }
}

#[test]
fn pipeline_that_deletes_as_much_as_it_writes_evicts_nothing() {
    let mut local = local(MaxmemoryPolicy::AllkeysLru);
    let value = "v".repeat(20_000);
    (0..40).for_each(|n| drop(local.run(&["SET", &format!("old{n}"), &value])));
    let pipeline: String =
        (0..30).map(|n| format!("DEL old{n}\r\nSET new{n} {value}\r\n")).collect();
    assert_eq!(local.feed(pipeline.as_bytes()).len(), 60);
    assert_eq!((evicted(&local), local.server.keyspace.counts(0).0), (0, 40));
}

#[test]
fn background_thread_evicts_after_the_limit_is_lowered() {
    let mut local = local(MaxmemoryPolicy::AllkeysRandom);
    overfill(&mut local, &[]);
    let settings = Settings { maxmemory: LIMIT / 8, ..Settings::clone(&local.server.settings()) };
    let mut driver = EvictionDriver::default();
    let mut rng = Rng::from_seed(1);
    let clock = Clock::new();
    while driver.evict_in_background(EvictionContext {
        server: &local.server,
        settings: &settings,
        lane: 0,
        clock: &clock,
        rng: &mut rng,
    }) {}
    let used = local.server.keyspace.accounting().used();
    assert!(used <= LIMIT / 8 && used > LIMIT / 10, "{used}");
}

/// Deletions during loading are not propagated, so replicas and the loaded file would keep the
/// keys.
#[test]
fn nothing_is_evicted_while_the_dataset_is_loaded() {
    let mut local = local(MaxmemoryPolicy::AllkeysRandom);
    overfill(&mut local, &[]);
    let before = evicted(&local);
    let settings = Settings { maxmemory: LIMIT / 8, ..Settings::clone(&local.server.settings()) };
    let mut driver = EvictionDriver::default();
    let mut rng = Rng::from_seed(1);
    let clock = Clock::new();
    let mut help = |local: &Local| {
        let server = &*local.server;
        let settings = &settings;
        driver.evict_in_background(EvictionContext {
            server,
            settings,
            lane: 0,
            clock: &clock,
            rng: &mut rng,
        })
    };
    local.server.conditions.set(Condition::LOADING, true);
    help(&local);
    assert_eq!(evicted(&local), before);
    local.server.conditions.set(Condition::LOADING, false);
    help(&local);
    assert!(evicted(&local) > before);
}

#[test]
fn writes_do_not_stall_after_the_limit_is_lowered() {
    let mut local = local(MaxmemoryPolicy::AllkeysRandom);
    overfill(&mut local, &[]);
    let before = Settings::clone(&local.server.settings());
    let after = Settings { maxmemory: LIMIT / 8, maxmemory_eviction_tenacity: 0, ..before };
    local.server.apply_settings(std::sync::Arc::new(after));
    local.check("SET k v => +OK");
    let used = local.server.keyspace.accounting().used();
    assert!(used > LIMIT * 9 / 10, "one write has evicted down to {used}");
    local.check("SETRANGE large 60000 x => :60001\nSET k v => +OK");
    assert!(local.server.keyspace.accounting().used() <= used + LIMIT / 100, "usage has risen");
}

#[test]
fn evictions_in_batches_are_logged_in_each_key_s_order() {
    let primary = local(MaxmemoryPolicy::AllkeysRandom);
    primary.server.log.set_backlog(1 << 30);
    primary.server.log.set_logging(crate::replication::Logging::On);
    std::thread::scope(|scope| {
        for index in 1..=2 {
            let mut writer = primary.another(index);
            let value = "v".repeat(1000);
            scope.spawn(move || {
                let mut rng = Rng::from_seed(index as u64);
                for _ in 0..200 {
                    let set = |_| format!("SET k{} {value}\r\n", rng.index(1500));
                    assert_eq!(
                        writer.feed((0..32).map(set).collect::<String>().as_bytes()).len(),
                        32
                    );
                }
            });
        }
    });
    let mut keys = std::collections::BTreeSet::new();
    let mut deletions = 0;
    for line in primary.log() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["SET", key, _] => _ = keys.insert(key.to_owned()),
            ["DEL" | "UNLINK", key] => deletions += u64::from(keys.remove(key)),
            ["SELECT", "0"] => {}
            _ => panic!("unexpected command: {line}"),
        }
    }
    assert!(deletions > 1000 && deletions == evicted(&primary), "{deletions}");
    assert_eq!(primary.server.keyspace.counts(0).0, keys.len());
    // The writers' last batches may exceed the limit together, and EXISTS would then evict.
    primary.server.settings.store(Settings::default().into());
    let exists = [vec!["EXISTS".to_owned()], keys.iter().cloned().collect()].concat();
    assert_eq!(show(&primary.another(3).run(&exists)), format!(":{}", keys.len()));
}

#[test]
fn shares_hold_even_beside_s3fifo_which_a_shared_edit_refuses() {
    let settings = Settings {
        maxmemory: LIMIT,
        maxmemory_databases: "1 policy=noeviction limit=20%".parse().unwrap(),
        ..Settings::default()
    };
    let edit: [(&[u8], &[u8]); 1] = [(b"maxmemory-policy", b"allkeys-s3fifo")];
    assert!(crate::config::shared::entries_for(settings.clone(), &edit).is_err());
    let maxmemory_policy = MaxmemoryPolicy::AllkeysS3fifo;
    let mut local = Local::with_settings(Settings { maxmemory_policy, ..settings });
    local.check("SELECT 1 => +OK\nSET job 1 => +OK\nSELECT 0 => +OK");
    assert_eq!(overfill(&mut local, &[]), 0);
    local.check("SELECT 1 => +OK\nEXISTS job => :1");
}
