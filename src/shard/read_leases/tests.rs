//! The rules that decide which replica gets a lease. `tests/simulators/read_leases/` checks the
//! rules that keep reads from being stale.

use super::lease::Usable;
use super::*;
use crate::base::{NodeId, Rng};
use crate::config::shared::Version;

/// A primary whose first replica commits every write at once.
struct Primary {
    holders: Holders,
    fast: NodeId,
    other: NodeId,
    now: Millis,
    end: u64,
}

impl Primary {
    fn new() -> Primary {
        let rng = &mut Rng::from_seed(1);
        let [fast, other] = [(); 2].map(|()| NodeId::random(rng));
        Primary { holders: Holders::default(), fast, other, now: Millis(1_000_000), end: 1 }
    }

    /// A primary that has just given `other` a grant.
    fn with_holder() -> Primary {
        let mut primary = Primary::new();
        assert_eq!(primary.request(), Err(Refusal::Slow));
        (0..16).for_each(|_| primary.write(0));
        assert_eq!(primary.request(), Ok(()));
        primary
    }

    fn request(&mut self) -> Result<(), Refusal> {
        self.holders.on_request(self.now, self.other, self.end)
    }

    /// A write that `other` acknowledges so many milliseconds after its commit.
    fn write(&mut self, delay: u64) {
        self.end += 1;
        self.holders.hold(self.now, self.end);
        self.holders.on_acknowledgement(self.now, self.fast, self.end, self.end);
        self.pass(delay);
        self.holders.on_acknowledgement(self.now, self.other, self.end, self.end);
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now + Millis(millis);
    }
}

#[test]
fn replica_that_is_always_slow_gets_no_lease() {
    let mut primary = Primary::new();
    for _ in 0..100 {
        assert_eq!(primary.request(), Err(Refusal::Slow));
        primary.write(5);
    }
    (0..5).for_each(|_| primary.write(2));
    assert_eq!(primary.request(), Ok(()));
}

#[test]
fn holder_loses_its_lease_only_once_it_is_usually_slow() {
    let mut primary = Primary::with_holder();
    (0..11).for_each(|_| primary.write(3));
    assert_eq!(primary.request(), Ok(()));
    primary.write(3);
    assert_eq!(primary.request(), Err(Refusal::Slow));
}

#[test]
fn each_delay_bars_a_holder_twice_as_long_until_it_has_been_prompt_for_a_minute() {
    let mut primary = Primary::with_holder();
    for (prompt_for, seconds) in [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]
        .map(|seconds| (0, seconds))
        .into_iter()
        .chain([(60_000, 1)])
    {
        primary.pass(prompt_for);
        (0..16).for_each(|_| primary.write(0));
        assert_eq!(primary.request(), Ok(()));
        primary.write(50);
        primary.pass(seconds * 1000 - 1);
        assert_eq!(primary.request(), Err(Refusal::Barred), "{seconds}");
        primary.pass(1);
    }
}

#[test]
fn stall_of_the_primary_bars_no_holder() {
    let mut primary = Primary::with_holder();
    primary.holders.hold(primary.now, primary.end + 1);
    primary.pass(150);
    assert_eq!(primary.request(), Err(Refusal::Awaited));
    primary.write(0);
    assert_eq!(primary.request(), Ok(()));
}

#[test]
fn node_is_idle_once_the_last_grant_has_expired() {
    let mut primary = Primary::with_holder();
    primary.pass(GRANT_TIME.0 - 1);
    assert!(primary.holders.update(primary.now));
    assert_eq!(primary.holders.covered(primary.now), primary.end);
    primary.pass(1);
    assert!(!primary.holders.update(primary.now));
    assert_eq!(primary.holders.covered(primary.now), u64::MAX);
}

fn grant(request: u64) -> Grant {
    let holder = NodeId::default();
    Grant { holder, request, offset: 0, unix_time: Millis(5000), users: Version::default() }
}

#[test]
fn lease_ends_if_its_primary_has_newer_users() {
    let version = |counter| Version(counter, NodeId::default());
    let mut lease = Lease::new(0);
    for (offset, (of_primary, is_usable)) in
        (0..).zip([(1, true), (2, true), (3, false), (2, true)])
    {
        let request = lease.request(Millis(1000));
        lease.on_grant(&Grant { offset, users: version(of_primary), ..grant(request) }, version(2));
        lease.on_settled(offset + 1);
        assert_eq!(lease.usable() != Usable::default(), is_usable, "{of_primary}");
    }
}

#[test]
fn holder_beyond_the_limit_counts_as_unknown() {
    let rng = &mut Rng::from_seed(1);
    let mut holders = Holders::default();
    let now = Millis(1000);
    for count in 1..=65 {
        let grant = Grant { holder: NodeId::random(rng), offset: 7, ..grant(0) };
        holders.on_grant(now, &grant);
        assert_eq!(holders.covered(now), if count <= 64 { 7 } else { 0 });
    }
    assert_eq!(holders.on_request(now, NodeId::random(rng), 7), Err(Refusal::TooMany));
}

#[test]
fn replica_repeats_its_request_only_a_few_times() {
    let mut lease = Lease::new(u64::MAX);
    let now = Millis(1000);
    let mut next = Some(lease.request(now));
    let mut grants = 0;
    while let Some(request) = next {
        assert_eq!(lease.repeat_request(now), None, "a request is unanswered");
        grants += 1;
        lease.on_grant(&Grant { offset: grants, ..grant(request) }, Version::default());
        next = lease.repeat_request(now);
    }
    assert_eq!((grants, lease.usable()), (4, Usable::default()));
    lease.on_settled(2);
    assert_eq!(lease.usable(), Usable { until: Millis(1175), horizon: Millis(5200) });
}

#[test]
fn grant_survives_its_text_form() {
    let holder = NodeId::random(&mut Rng::from_seed(1));
    let grant = Grant { holder, offset: 12, users: Version(5, holder), ..grant(u64::MAX) };
    let text = grant.to_string();
    assert_eq!(Grant::parse(text.as_bytes()), Some(grant));
    for end in 0..text.len() {
        assert_ne!(Grant::parse(&text.as_bytes()[..end]), Some(grant));
    }
    let of_0_7_0 = format!("lease/{holder}/{}/12/5000", u64::MAX);
    let expected = Grant { users: Version::default(), ..grant };
    assert_eq!(Grant::parse(of_0_7_0.as_bytes()), Some(expected));
}
