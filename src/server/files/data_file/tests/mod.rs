pub(in crate::server) mod disk;

use super::*;

#[test]
fn new_file_is_private_and_a_replacement_inherits_the_mode() {
    let directory = tempfile::tempdir().expect("a directory");
    let (first, second) = (directory.path().join("first"), directory.path().join("second"));
    let mode = |path: &Path| fs::metadata(path).expect("it is there").permissions().mode() & 0o777;
    drop(create(&first, &second).expect("a file"));
    assert_eq!(mode(&first), 0o600);
    fs::set_permissions(&first, Permissions::from_mode(0o664)).expect("our own file");
    drop(create(&second, &first).expect("a file"));
    assert_eq!(mode(&second), 0o664);
    fs::set_permissions(&first, Permissions::from_mode(0o640)).expect("our own file");
    fs::write(&second, "old file content").expect("our own file");
    assert_eq!(open(&second, &first).expect("a file").metadata().expect("it").len(), 16);
    assert_eq!(mode(&second), 0o664, "it is not replaced");
    assert_eq!(create(&second, &first).expect("a file").metadata().expect("it").len(), 0);
    assert_eq!(mode(&second), 0o640);
}
