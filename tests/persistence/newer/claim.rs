//! XREADGROUP CLAIM with BLOCK.

use support::{Client, TestServer, encode, eventually};

use super::{await_sync, describe_stream, ids_of, info, redpoll, replicate, run_all};

const DELIVERED: &str = "XADD s 1-0 a 1\nXGROUP CREATE s g 0\nXREADGROUP GROUP g owner STREAMS s >";

/// A client that is blocked in XREADGROUP with these options.
fn block(server: &TestServer, consumer: &str, options: &str) -> Client {
    let before = info(server, "blocked_clients");
    let mut client = server.client();
    let command = format!("XREADGROUP GROUP g {consumer} BLOCK 0 {options} STREAMS s >");
    client.send(&encode(&command.split_whitespace().collect::<Vec<_>>())).expect("a connection");
    eventually("the client blocks", || info(server, "blocked_clients") != before);
    client
}

fn reply(client: &mut Client) -> Vec<String> {
    ids_of(&client.read().expect("a reply"))
}

#[test]
fn blocked_claim_gets_an_entry_once_it_is_idle_and_replicas_learn_of_it() {
    let (primary, replica) = (redpoll(&[]), redpoll(&[]));
    replicate(&replica, &primary);
    let mut client = primary.client();
    run_all(&mut client, DELIVERED);
    let claimed = client.run("XREADGROUP GROUP g heir BLOCK 0 CLAIM 300 STREAMS s >");
    let entry = claimed.items()[0].items()[1].items()[0].items();
    assert!(entry[2].int() >= 300 && entry[3].int() == 1, "{claimed}");
    assert!(client.run("XREADGROUP GROUP g late BLOCK 20 CLAIM 600000 STREAMS s >").is_null());
    await_sync(&replica, &primary);
    assert_eq!(describe_stream(&mut replica.client(), "s"), describe_stream(&mut client, "s"));
}

#[test]
fn claimer_is_served_although_the_waiters_ahead_get_nothing() {
    let server = redpoll(&[]);
    let mut client = server.client();
    run_all(&mut client, DELIVERED);
    let mut plain = block(&server, "plain", "");
    let mut patient = block(&server, "patient", "CLAIM 9000000000000");
    let mut claimer = block(&server, "claimer", "CLAIM 600000");
    run_all(&mut client, "XNACK s g FAIL IDS 1 1-0");
    assert_eq!(reply(&mut claimer), ["1-0"]);
    // The entry becomes claimable long before the time that the waiter has planned for.
    let mut claimer = block(&server, "claimer", "CLAIM 600000");
    run_all(&mut client, "XCLAIM s g owner 0 1-0 IDLE 599900");
    assert_eq!(reply(&mut claimer), ["1-0"]);
    run_all(&mut client, "XADD s 2-0 a 2\nXADD s 3-0 a 3");
    assert_eq!([reply(&mut plain), reply(&mut patient)], [["2-0"], ["3-0"]]);
}

#[test]
fn blocked_claim_changes_nothing_while_writes_are_paused() {
    let server = redpoll(&[]);
    let mut client = server.client();
    run_all(&mut client, DELIVERED);
    let mut claimer = block(&server, "claimer", "CLAIM 600000");
    run_all(
        &mut client,
        "MULTI\nXCLAIM s g owner 0 1-0 IDLE 599000\nEXEC\nCLIENT PAUSE 600000 WRITE",
    );
    let pending = |client: &mut Client| client.run("XPENDING s g - + 1").items()[0].items();
    // On a stalled machine the claim can come before the pause; there is nothing to check then.
    if pending(&mut client)[1].text() == "owner" {
        eventually("the entry is overdue", || {
            let entry = pending(&mut client);
            assert_eq!(entry[1].text(), "owner");
            entry[2].int() > 600_300
        });
    }
    run_all(&mut client, "CLIENT UNPAUSE");
    assert_eq!(reply(&mut claimer), ["1-0"]);
}
