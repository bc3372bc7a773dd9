//! Tests of timeouts and ages while the system clock is set back.

use crate::base::Millis;
use crate::config::Settings;
use crate::engine::testing::{Local, show};
use crate::replication::Logging;

const DAY: Millis = Millis::from_secs(86_400);

#[test]
fn timeouts_keep_their_length_when_the_clock_is_set_back() {
    let timeout = Millis(125);
    for (request, min_replicas_to_ack) in [
        ("BLPOP list 0.125\r\n", 0),
        ("XREAD BLOCK 125 STREAMS stream $\r\n", 0),
        ("WAIT 1 125\r\n", 0),
        ("SET key value\r\n", 1),
    ] {
        let mut local = Local::with_settings(Settings {
            min_replicas_to_ack,
            min_replicas_ack_timeout: Some(timeout),
            ..Settings::default()
        });
        local.server.log.set_logging(Logging::On);
        // One step precedes the wait, and one falls into it.
        local.set_clock_back(DAY);
        assert_eq!(local.feed(request.as_bytes()), [], "{request}");
        local.set_clock_back(DAY);
        local.advance_clock(timeout - Millis(1));
        assert_eq!(local.collect(), [], "{request}");
        local.advance_clock(Millis(1));
        assert_eq!(local.collect().len(), 1, "{request}");
    }
}

#[test]
fn idle_time_ignores_a_step_of_the_clock_and_a_ttl_follows_it() {
    let mut local = Local::default();
    local.check("SET key value EX 10 => +OK");
    for ttl in [86_405, 172_800] {
        local.set_clock_back(DAY);
        local.advance_clock(Millis::from_secs(5));
        // The previous batch's real duration may count as activity.
        let client = show(&local.run(&["CLIENT", "INFO"]));
        assert!((1..=5).any(|idle| client.contains(&format!(" idle={idle} "))), "{client}");
        local.check(&format!("TTL key => :{ttl}"));
    }
}
