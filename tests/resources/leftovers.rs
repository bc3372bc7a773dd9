//! The temporary files of killed saves.

use std::fs;

use support::{TestServer, eventually};

fn temporary_files(server: &TestServer) -> Vec<String> {
    let directories = [server.directory().to_owned(), server.directory().join("appendonlydir")];
    let entries = directories.iter().flat_map(fs::read_dir).flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let is_temporary = |name: &String| name.starts_with("temp-") || name.contains(".tmp-");
    let mut names: Vec<_> = names.filter(is_temporary).collect();
    names.sort();
    names
}

#[test]
fn start_removes_the_files_of_killed_saves_but_not_of_running_ones() {
    for command in ["BGSAVE", "BGREWRITEAOF"] {
        let mut server = TestServer::start(&["--rdb-key-save-delay", "2000000000"]);
        server.client().run("SET key value");
        server.client().run(command);
        eventually("the file is being written", || !temporary_files(&server).is_empty());
        let written = temporary_files(&server);
        drop(TestServer::start(&["--dir", &server.directory().to_string_lossy()]));
        assert_eq!(temporary_files(&server), written, "{command}");
        server.kill();
        for name in [&format!("nodes.conf.tmp-{}", std::process::id()), "temp-backup.rdb"] {
            fs::write(server.directory().join(name), "").expect("writable");
        }
        server.restart();
        assert_eq!(temporary_files(&server), ["temp-backup.rdb"], "{command}");
    }
}
