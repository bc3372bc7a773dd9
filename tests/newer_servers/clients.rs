//! The connection modes CLIENT NO-TOUCH and CLIENT CAPA.

use support::{Client, Kind, eventually};

use super::{check, servers, shown};

/// With these, each use of a key adds one to its frequency, which starts at 5.
const COUNTS_USES: [&str; 6] =
    ["--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0", "--lfu-decay-time", "0"];

/// Sends a command that blocks, and waits until `count` clients are blocked.
fn block(client: &mut Client, command: &str, observer: &mut Client, count: usize) {
    client.send(format!("{command}\r\n").as_bytes()).expect("the server reads");
    let line = format!("blocked_clients:{count}\r");
    eventually("the client blocks", || observer.run("INFO clients").text().contains(&line));
}

#[test]
fn under_no_touch_only_touch_counts_as_a_use() {
    for server in servers(&[Kind::Redis88], &COUNTS_USES) {
        let mut client = server.client();
        check(&mut client, "SET k 1 => +OK\nRPUSH l a => 1\nCLIENT NO-TOUCH ON => +OK");
        for command in
            ["GET k", "SET k 2", "INCR k", "APPEND k 0", "EXPIRE k 9000", "RPUSH l b", "LLEN l"]
        {
            assert!(!client.run(command).is_error(), "{command}");
            check(&mut client, "OBJECT FREQ k => 5\nOBJECT FREQ l => 5");
        }
        check(&mut client, "TOUCH k => 1\nOBJECT FREQ k => 6");
        let script = "redis.call('GET', 'k') redis.call('TOUCH', 'k') redis.call('GET', 'k')";
        assert!(client.call(&["EVAL", script, "0"]).is_null());
        check(&mut client, "OBJECT FREQ k => 7");
        let transaction = "MULTI,GET k,CLIENT NO-TOUCH OFF,GET k,CLIENT NO-TOUCH ON,GET k,EXEC";
        transaction.split(',').for_each(|command| assert!(!client.run(command).is_error()));
        check(&mut client, "OBJECT FREQ k => 8\nRESET => +RESET\nSTRLEN k => 2");
        check(&mut client, "OBJECT FREQ k => 9");
    }
}

#[test]
fn a_blocked_command_follows_the_no_touch_mode_of_its_own_client() {
    for server in servers(&[Kind::Redis88], &COUNTS_USES) {
        let mut frequencies = Vec::new();
        for (reader_mode, writer_mode) in [("ON", "OFF"), ("OFF", "ON")] {
            let (mut reader, mut writer) = (server.client(), server.client());
            assert!(reader.call(&["CLIENT", "NO-TOUCH", reader_mode]).is_ok());
            assert!(writer.call(&["CLIENT", "NO-TOUCH", writer_mode]).is_ok());
            block(&mut reader, "BLPOP l 0", &mut writer, 1);
            check(&mut writer, "RPUSH l a b => 2");
            assert_eq!(reader.read().expect("a reply").items().len(), 2);
            frequencies.push(shown(writer.run("OBJECT FREQ l")));
            check(&mut writer, "DEL l => 1");
        }
        assert!(frequencies[0] == "5" && frequencies[1] != "5", "{frequencies:?}");
    }
}

#[test]
fn a_replica_redirects_clients_that_have_the_capability() {
    let pairs = [(); 2].map(|()| servers(&[Kind::Valkey91], &["--repl-diskless-sync-delay", "0"]));
    for (old, new) in pairs[0].iter().zip(&pairs[1]) {
        let [mut client, mut blocked, mut queued, mut plain] = [(); 4].map(|()| old.client());
        for client in [&mut client, &mut blocked, &mut queued] {
            check(client, "CLIENT CAPA unknown redirect => +OK\nSET k 1 => +OK");
        }
        let list = plain.run("CLIENT LIST CAPA r").text();
        assert_eq!((list.lines().count(), list.matches(" capa=r").count()), (3, 3));
        check(&mut queued, "MULTI => +OK\nINCR k => +QUEUED");
        block(&mut blocked, "BLPOP l 0", &mut plain, 1);
        assert!(new.client().run(&format!("REPLICAOF 127.0.0.1 {}", old.port())).is_ok());
        eventually("the replica is online", || plain.run("INFO").text().contains("=online"));
        eventually("it has loaded", || new.client().run("INFO").text().contains("link_status:up"));
        check(&mut plain, "FAILOVER => +OK");
        let redirect = format!("-REDIRECT 127.0.0.1:{}", new.port());
        assert_eq!(shown(blocked.read().expect("a reply")), redirect);
        check(&mut blocked, "PING => +PONG");
        check(&mut queued, &format!("EXEC => {redirect}\nEXEC => -ERR EXEC without MULTI"));
        assert!(new.client().run("SET other 1").is_ok());
        for read_only in ["yes", "no"] {
            assert!(plain.call(&["CONFIG", "SET", "replica-read-only", read_only]).is_ok());
            let story = format!(
                "STRLEN k => {redirect}
                READONLY => +OK
                STRLEN k => 1
                SET k 2 => {redirect}
                RESET => +RESET
                DBSIZE => {redirect}"
            );
            check(&mut client, &story);
            check(&mut plain, "STRLEN k => 1");
        }
    }
}
