//! Test of a process with a reduced command table and no keys, such as a sentinel.

use crate::commands::{Table, acl, connection, pubsub};
use crate::config::Settings;
use crate::engine::testing::{Local, show};

#[test]
fn process_without_a_keyspace_serves_clients() {
    let families = [connection::COMMANDS, acl::COMMANDS, pubsub::COMMANDS];
    let table: &'static Table = Box::leak(Box::new(Table::of(&families)));
    let mut local = Local::with_table(Settings::default(), table);
    local.check(
        "
        PING => +PONG
        CLIENT SETNAME sentinel => +OK
        CLIENT GETNAME => \"sentinel\"
        ACL WHOAMI => \"default\"
        AUTH => -ERR wrong number of arguments for 'auth' command
        ",
    );
    let unknown = "-ERR unknown command 'GET', with args beginning with: 'k' ";
    assert_eq!(show(&local.run(&["GET", "k"])), unknown);
    // ACL permissions use the command indices of this table.
    let new = local.server.acl.new_users(&local.server.settings());
    let rules = ["on", "nopass", "&*", "+subscribe", "+publish"];
    let users = local.server.acl.users().with_rules(b"u", &rules, new).expect("they make sense");
    local.server.put_users(users);
    let mut other = local.another(1);
    assert_eq!(show(&other.feed(b"AUTH u x\r\nSUBSCRIBE c\r\n")[1]), "[\"subscribe\" \"c\" :1]");
    local.check("PUBLISH c m => :1\nAUTH u x => +OK");
    local.check("PING => -NOPERM User u has no permissions to run the 'ping' command");
    let received: Vec<String> = other.collect().iter().map(show).collect();
    assert_eq!(received, ["[\"message\" \"c\" \"m\"]"]);
    assert!(!local.server.keyspace.is_allocated(0), "nobody has looked for a key");
}
