//! Tests of the script cache and of SCRIPT KILL.

use super::*;
use crate::script::header::ScriptFlags;

fn script(number: u16) -> CachedScript {
    let mut sha = [0; 20];
    sha[..2].copy_from_slice(&number.to_be_bytes());
    CachedScript::new(sha, b"return 1", ScriptFlags::UNDECLARED, 0)
}

#[test]
fn eval_scripts_are_evicted_in_lru_order() {
    let scripts = Scripts::new(1);
    scripts.keep(script(9_000), true, Millis(1_000));
    for number in 0..=500 {
        scripts.keep(script(number), false, Millis(10_000 + 2_000 * u64::from(number)));
    }
    assert_eq!(scripts.count(), 501);
    assert!(scripts.find(&script(0).sha, Millis(1)).is_none());
    assert!(scripts.find(&script(9_000).sha, Millis(1)).is_some());
    drop(scripts.find(&script(1).sha, Millis(10_000_000)));
    let at_hand = scripts.find(&script(2).sha, Millis(1)).expect("still kept");
    scripts.keep(script(501), false, Millis(10_000_000));
    assert!(scripts.find(&script(1).sha, Millis(1)).is_some());
    assert!(scripts.find(&script(2).sha, Millis(1)).is_none());
    assert!(!at_hand.may_run_again(Millis(1)));
    assert_eq!(scripts.text_bytes(), 501 * 8);
    assert_eq!(scripts.flush().len(), 501);
    assert_eq!((scripts.count(), scripts.text_bytes()), (0, 0));
}

#[test]
fn only_scripts_that_run_long_and_have_not_written_are_ended() {
    let scripts = Scripts::new(2);
    let kill = |now| scripts.kill(Millis(now), Millis(100), Form::Script);
    assert_eq!(kill(1_000), Err(Unkillable::NotBusy));
    let function = scripts.begin(0, Millis(1_000), Form::Function, false);
    assert_eq!(kill(1_100), Err(Unkillable::Other));
    function.end();
    let running = scripts.begin(1, Millis(1_000), Form::Script, false);
    assert_eq!(kill(1_099), Err(Unkillable::NotBusy));
    running.record_write();
    assert_eq!(kill(1_100), Err(Unkillable::Wrote));
    assert!(!running.is_killed());
    let other = scripts.begin(0, Millis(1_000), Form::Script, false);
    assert_eq!(kill(1_100), Ok(()));
    assert!(other.is_killed() && !running.is_killed());
    other.end();
    running.end();
    assert_eq!(kill(9_000), Err(Unkillable::NotBusy));
}
