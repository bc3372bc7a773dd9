use super::*;
use crate::base::Millis;
use crate::cluster::nodes_conf::parse;

fn table() -> NodeTable {
    let (a, b) = ("a".repeat(40), "b".repeat(40));
    let text = format!(
        "{a} 10.0.0.1:7000@17000,,tls-port=8000 myself,master - 0 0 1 connected 0-9 20 16383\n\
         {b} 10.0.0.2:7001@17001,,tls-port=8001 slave {a} 0 0 1 connected\n"
    );
    let mut table = parse(&text, Millis(1), false).expect("valid").expect("not empty").table;
    replica(&mut table).gossip.replication_offset = 1;
    table
}

fn replica(table: &mut NodeTable) -> &mut Node {
    table.get_mut("b".repeat(40).parse().expect("an ID")).expect("known")
}

fn report(table: &NodeTable) -> Report {
    Report::new(table, EndpointType::Ip, String::new())
}

#[test]
fn each_protocol_and_kind_of_client_gets_its_own_encoding() {
    let report = report(&table());
    for topic in [Topic::Slots, Topic::Nodes] {
        for (proto, tls) in
            [Proto::Resp2, Proto::Resp3].into_iter().flat_map(|it| [(it, false), (it, true)])
        {
            let text =
                String::from_utf8_lossy(report.encoded(topic, proto, Audience::internal(tls)));
            assert_eq!((text.contains(":8001"), text.contains(":7001")), (tls, !tls), "{text}");
            assert_eq!(text.contains(['%', '=']), proto == Proto::Resp3, "{text}");
        }
    }
}

#[test]
fn encoded_slots_are_reused_until_their_contents_change() {
    let first = report(&table());
    let encoded = first.encoded(Topic::Slots, Proto::Resp2, Audience::internal(false));
    let after = |change: fn(&mut NodeTable)| {
        let mut table = table();
        change(&mut table);
        report(&table)
            .reusing(&first)
            .encoded(Topic::Slots, Proto::Resp2, Audience::internal(false))
            .clone()
    };
    assert_eq!(
        after(|table| replica(table).gossip.replication_offset = 2).as_ptr(),
        encoded.as_ptr()
    );
    let changes: [fn(&mut NodeTable); 6] = [
        |table| replica(table).gossip.replication_offset = 0,
        |table| replica(table).gossip.flags |= NodeFlags::FAIL,
        |table| replica(table).primary = None,
        |table| replica(table).gossip.address.port = 1,
        |table| replica(table).gossip.hostname = "b.example".to_owned(),
        |table| table.unassign(&Slot::new(5).expect("a slot").into()),
    ];
    for change in changes {
        assert_ne!(&after(change), encoded);
    }
}
