use super::*;
use crate::base::{ConfigEpoch, Millis, Rng, Slot, SlotSet};
use crate::cluster::admin::{AdminContext, AdminError};
use crate::cluster::frame::NodeFlags;
use crate::cluster::topology::import_state::{ImportState, ImportStates, Text};
use crate::cluster::{Action, Admin, Input, LocalKeys, Machine, Settings, nodes_conf};
use crate::resp::Value;

const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";
const C: &str = "cccccccccccccccccccccccccccccccccccccccc";
const JOB: &str = "1111111111111111111111111111111111111111";
const NOW: Millis = Millis(1_000_000);

struct NoKeys;

impl LocalKeys for NoKeys {
    fn count_in_slot(&self, _: Slot) -> u64 {
        0
    }
    fn is_empty(&self) -> bool {
        true
    }
}

/// The state machine of a node that owns slots 0 to 99; b owns 100 to 199, and c 200 to 299.
fn machine(me: &str, open: &str) -> Machine {
    machine_with_peers(me, open, ["100-199", "200-299"])
}

fn machine_with_peers(me: &str, open: &str, others: [&str; 2]) -> Machine {
    let line = |id: &str, port: u16, epoch: u64, slots: &str| {
        let flags = if id == me { "myself,master" } else { "master" };
        let open = if id == me { open } else { "" };
        format!("{id} 10.0.0.1:{port}@1{port} {flags} - 0 0 {epoch} connected {slots} {open}\n")
    };
    let text = [line(A, 6001, 1, "0-99"), line(B, 6002, 2, others[0]), line(C, 6003, 3, others[1])];
    let saved = nodes_conf::parse(&text.concat(), NOW, false).expect("a valid file");
    let settings = Settings { require_full_coverage: false, ..Settings::default() };
    let mut machine = Machine::new(settings, saved, Rng::from_seed(1), NOW);
    machine.step(NOW, Input::Loaded { slots: SlotSet::empty() }, &mut Vec::new());
    machine.context().standing.assume_ok();
    machine
}

fn run(machine: &mut Machine, command: Command) -> (Result<Value, AdminError>, Vec<Action>) {
    let cx = AdminContext { keys: &NoKeys, tls: false };
    let mut actions = Vec::new();
    let answer = machine.admin(NOW, &Admin::Migration(command), cx, &mut actions);
    (answer, actions)
}

fn migrate(machine: &mut Machine, line: &str) -> Result<Value, AdminError> {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    run(machine, Command::migrate(&args)?).0
}

#[test]
fn invalid_migrations_are_rejected_with_valkeys_errors() {
    let cases = [
        ("SLOTSRANGE 0 16384 NODE {b}", "Invalid or out of range slot"),
        ("SLOTSRANGE 5 1 NODE {b}", "Start slot number 5 is greater than end slot number 1."),
        ("SLOTSRANGE 0 5 3 9 NODE {b}", "Slot range 3-9 overlaps with previous range 0-5."),
        ("SLOTSRANGE 0 1 2 NODE {b}", "No end slot for final slot range"),
        ("SLOTSRANGE NODE {b}", "No slot ranges specified"),
        ("SLOTSRANGE 0 1 {b}", "syntax error"),
        ("0 1 NODE {b}", "syntax error"),
        ("SLOTSRANGE 300 301 NODE {b}", "Slot 300 has no node served."),
        ("SLOTSRANGE 99 100 NODE {b}", "Requested slots span multiple shards"),
        ("SLOTSRANGE 100 101 NODE {c}", "Slots are not served by this node."),
        ("SLOTSRANGE 0 1 NODE abc", "Invalid node name: abc"),
        ("SLOTSRANGE 0 1 NODE {d}", "Unknown node name: dddddddddddddddddddddddddddddddddddddddd"),
        ("SLOTSRANGE 0 1 NODE {a}", "Target node can not be this node."),
        ("SLOTSRANGE 0 5 NODE {b} SLOTSRANGE 5 6 NODE {c}", "Slot ranges in migrations overlap"),
    ];
    let mut node = machine(A, "");
    for (line, expected) in cases {
        let names = [("{a}", A), ("{b}", B), ("{c}", C), ("{d}", &"d".repeat(40))];
        let line = names.iter().fold(line.to_owned(), |line, (name, id)| line.replace(name, id));
        let refusal = migrate(&mut node, &line).expect_err(&line);
        assert_eq!(refusal.to_string(), expected, "{line}");
    }
    assert_eq!(node.jobs().iter().count(), 0, "nothing was begun");
    assert!(
        migrate(&mut node, &format!("SLOTSRANGE 3 4 NODE {B} SLOTSRANGE 7 7 NODE {C}")).is_ok()
    );
    let again = migrate(&mut node, &format!("SLOTSRANGE 4 9 NODE {B}"));
    assert_eq!(again.expect_err("it is going").to_string(), "I am already migrating slot 4.");
    let mut open = machine(A, &format!("[5->-{B}]"));
    let refusal = migrate(&mut open, &format!("SLOTSRANGE 0 1 NODE {B}"));
    assert_eq!(refusal.expect_err("open").to_string(), "Slots are being manually migrated");
}

fn establish(source: &str, slots: (u16, u16)) -> Command {
    let slot = |number| Slot::new(number).expect("a slot");
    let ranges = vec![(slot(slots.0), slot(slots.1))];
    let job = JOB.parse().expect("an id");
    let source = source.parse().expect("an id");
    Command::Establish { client: 7, job, source, slots: all_of(&ranges), ranges }
}

#[test]
fn target_takes_granted_slots_and_drops_keys_of_failed_imports() {
    let mut target = machine(B, "");
    for (command, expected) in [
        (establish(B, (100, 101)), "Source node is target node itself"),
        (establish(&"d".repeat(40), (0, 1)), "Target node does not know the source node"),
        (establish(C, (0, 1)), "Target node does not agree about current slot ownership"),
    ] {
        let refusal = run(&mut target, command).0.expect_err(expected);
        assert_eq!(refusal.to_string(), expected);
    }
    assert!(run(&mut target, establish(A, (0, 9))).0.is_ok());
    assert!(target.awaited_save().is_some(), "a restart must know whose keys these are");
    assert!(target.saved_text().contains(&format!("redpoll-arriving {JOB}:{A}:-:0-9")));
    let from_source = |message| Command::FromSource { client: 7, message };
    for message in [SourceMessage::Ack, SourceMessage::SnapshotEof, SourceMessage::Paused] {
        run(&mut target, from_source(message)).0.expect("in order");
    }
    let slot = Slot::new(3).expect("a slot");
    assert_ne!(target.table().owner_id(slot), Some(target.my_id()));
    let mut other = target.clone();
    run(&mut target, from_source(SourceMessage::Epoch(ConfigEpoch(8)))).0.expect("in order");
    run(&mut target, from_source(SourceMessage::Granted)).0.expect("in order");
    assert!(target.table().me().config_epoch > ConfigEpoch(8), "its claim beats the source's");
    assert_eq!(target.table().owner_id(slot), Some(target.my_id()));
    let mut slow = target.clone();
    save(&mut target, NOW);
    assert_eq!(stage(&target), Some(Stage::Success));
    assert!(!target.saved_text().contains("redpoll-arriving"));
    save(&mut slow, NOW + Millis(20_000));
    assert_eq!(stage(&slow), Some(Stage::Failed), "its source may have given up waiting");
    assert_ne!(slow.table().owner_id(slot), Some(slow.my_id()));

    let (_, actions) = run(&mut other, from_source(SourceMessage::Broken("gone".to_owned())));
    let is_drop =
        |action: &Action| matches!(action, Action::DropSlotKeys(slots) if slots.len() == 10);
    assert!(actions.iter().any(is_drop), "{actions:?}");
    let refuses = |action: &Action| matches!(action, Action::Migration(Order::Refuse { .. }));
    assert!(actions.iter().any(refuses), "the source keeps them");
    assert!(!other.saved_text().contains("redpoll-arriving"));
}

#[test]
fn source_pauses_grants_and_takes_back_slots() {
    // No other node owns slots, so the source needs no lease from a majority.
    let mut source = machine_with_peers(A, "", ["", ""]);
    migrate(&mut source, &format!("SLOTSRANGE 0 9 NODE {B}")).expect("allowed");
    let job = source.jobs().iter().next().expect("one job").id;
    let mut report = |now: u64, event: ExportEvent| {
        let mut actions = Vec::new();
        source.step(Millis(NOW.0 + now), Input::Migration { job, event }, &mut actions);
        let paused = actions.into_iter().rev().find_map(|action| match action {
            Action::Migration(Order::PauseSlots(paused)) => {
                Some((paused.writes.len(), paused.all.len()))
            }
            _ => None,
        });
        (paused, source.jobs().iter().next().expect("it is remembered").stage)
    };
    report(1, ExportEvent::Reached(Stage::Replicating));
    assert_eq!(report(2, ExportEvent::WantsPause), (None, Stage::WaitingToPause));
    assert_eq!(report(3, ExportEvent::NearlyCaughtUp), (Some((10, 0)), Stage::Paused));
    assert_eq!(report(4, ExportEvent::WantsSlots), (Some((0, 10)), Stage::Granted));
    assert_eq!(
        report(5, ExportEvent::Lost(String::new())),
        (None, Stage::Granted),
        "they may be taken"
    );
    let epoch = source.table().me().config_epoch;
    let mut actions = Vec::new();
    let saved = nodes_conf::parse(&source.saved_text(), NOW, false).expect("its own file");
    let restarted = Machine::new(Settings::default(), saved, Rng::from_seed(1), NOW);
    assert_eq!(stage(&restarted), Some(Stage::Granted), "a restart does not forget it");
    source.step(Millis(NOW.0 + 40_000), Input::Tick, &mut actions);
    assert_eq!(stage(&source), Some(Stage::Granted), "others may have heard the target's claim");
    failed_target_is_given_up_by_an_operator_alone(source.clone());
    let target = source.context().table.edit(B.parse().expect("an id"));
    target.gossip.lease_granted_at = Millis(NOW.0 + 59_000);
    source.step(Millis(NOW.0 + 60_000), Input::Tick, &mut actions);
    assert_eq!(stage(&source), Some(Stage::TakingBack), "it has spoken, and not claimed them");
    save(&mut source, NOW + Millis(60_001));
    assert_eq!(stage(&source), Some(Stage::Failed));
    assert!(source.table().me().config_epoch > ConfigEpoch(epoch.0 + 1));
}

fn failed_target_is_given_up_by_an_operator_alone(mut source: Machine) {
    let is_served = |source: &Machine| source.view().is_mine(Slot::new(3).expect("a slot"));
    source.context().table.edit(B.parse().expect("an id")).gossip.flags |= NodeFlags::FAIL;
    source.step(NOW + Millis(600_000), Input::Tick, &mut Vec::new());
    assert_eq!((stage(&source), is_served(&source)), (Some(Stage::Unsettled), false));
    assert!(source.jobs().paused_slots().is_empty(), "clients get an error, and do not wait");
    let cancel = Command::Cancel(Vec::new());
    let cx = AdminContext { keys: &NoKeys, tls: false };
    let now = NOW + Millis(600_000);
    source.admin(now, &Admin::Migration(cancel), cx, &mut Vec::new()).expect("there is one");
    save(&mut source, NOW + Millis(600_001));
    assert_eq!((stage(&source), is_served(&source)), (Some(Stage::Failed), true));
}

fn stage(machine: &Machine) -> Option<Stage> {
    machine.jobs().iter().next().map(|job| job.stage)
}

/// Completes all requested saves, and those that they trigger.
fn save(machine: &mut Machine, now: Millis) {
    for number in 0..10 {
        machine.step(now, Input::Saved { number, is_done: true }, &mut Vec::new());
    }
}

#[test]
fn import_state_round_trips_through_text() {
    let slots = [0, 1, 2, 700, 16383].into_iter().filter_map(Slot::new).collect();
    let import = |granted| ImportState { peer: A.parse().expect("an id"), slots, granted };
    let one = import(Some(ConfigEpoch(12)));
    let other = ImportState { granted: None, ..one.clone() };
    let id = |digit: &str| digit.repeat(40).parse().expect("an id");
    let arrivals = ImportStates::from([(id("1"), one), (id("2"), other)]);
    assert_eq!(Text(arrivals.clone()).to_string().parse(), Ok(Text(arrivals)));
    for bad in ["", "x", &format!("{JOB}:{A}:-:5"), &format!("{JOB}:{A}:-:99999-99999")] {
        assert!(bad.parse::<Text>().is_err(), "{bad}");
    }
}
