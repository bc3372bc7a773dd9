//! The file of the shared configuration, and the node's own files beside it.

use std::fs;

use support::{Program, binary, free_port};

/// A file of format 1, as a node wrote it. Every release must read it.
const RECORDED: &str = r#"{
  "format": "1",
  "promised": [
    5,
    "efb57c68187a1e27c640fcfef6637a6f83253817"
  ],
  "document": {
    "version": [
      3,
      "efb57c68187a1e27c640fcfef6637a6f83253817"
    ],
    "users": {
      "bob": "on #11507a0e2f5e69d5dfa40a62a1bd7b6ee57e6bcd85c67c9b8431b36fff21c437 ~app:* resetchannels -@all +get (~log:* resetchannels -@all +set)",
      "eve": null
    },
    "settings": {
      "hz": "30",
      "maxmemory": "50%"
    }
  }
}
"#;

#[test]
fn recorded_file_overrides_own_files_and_stays_out_of_them() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = free_port();
    let write = |name, text: &str| fs::write(directory.path().join(name), text).expect("written");
    let read = |name| fs::read_to_string(directory.path().join(name)).expect("the file");
    let start = |shared: &str| {
        write("nodes.conf.shared", shared);
        Program::start(directory.path(), &[&binary(), "server", "own.conf"])
    };
    let own = "bind 127.0.0.1\ncluster-enabled yes\naclfile users.acl\nhz 20";
    write("own.conf", &format!("port {port}\n{own}\n"));
    write("users.acl", "user eve on >old\nuser bob on >old\n");
    let revoked = "AUTH eve old => WRONGPASS\nAUTH bob old => WRONGPASS";
    start(RECORDED).connect(port).check(&format!(
        "{revoked}\nACL LOAD => +OK\n{revoked}\nCONFIG REWRITE => +OK\nACL SAVE => +OK
         CONFIG GET hz => 30\nACL DRYRUN bob SET log:1 v => +OK\nAUTH bob new => +OK"
    ));
    assert!(read("own.conf").contains("hz 20") && !read("own.conf").contains("maxmemory"));
    assert!(!read("users.acl").contains("app:"));

    let later = RECORDED.replace("+get", "+future").replace("maxmemory", "future");
    start(&later).connect(port).check(&format!(
        "{revoked}\nAUTH bob new => WRONGPASS\nCONFIG GET hz => 30
         INFO autopilot => shared_invalid:future,bob"
    ));
    for unreadable in [&RECORDED[..100], &RECORDED.replace(r#""1""#, r#""2""#)] {
        let mut program = start(unreadable);
        assert!(!program.wait().success() && program.output().contains("another node's copy"));
    }
}
