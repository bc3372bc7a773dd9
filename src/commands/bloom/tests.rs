//! What the recorded cases of `tests/module_types` do not cover.

use crate::config::Settings;
use crate::engine::testing::Local;
use crate::replication::Logging;

#[test]
fn new_filter_is_propagated_with_its_parameters() {
    let log =
        Local::logged("BF.ADD a x\nBF.ADD a y\nBF.RESERVE b 0.1 9\nBF.INSERT c NONSCALING ITEMS x");
    assert_eq!(
        log[log.len() - 4..],
        [
            "BF.INSERT a CAPACITY 100 ERROR 1e-2 EXPANSION 2 ITEMS x",
            "BF.ADD a y",
            "BF.RESERVE b 0.1 9 EXPANSION 2",
            "BF.INSERT c CAPACITY 100 ERROR 1e-2 EXPANSION 2 NONSCALING ITEMS x",
        ]
    );
}

#[test]
fn filter_that_does_not_fit_is_refused_and_not_propagated() {
    let mut local = Local::with_settings(Settings {
        maxmemory: 50 << 20,
        save: Vec::new(),
        ..Settings::default()
    });
    local.server.log.set_logging(Logging::On);
    local.check(
        "BF.RESERVE k 0.01 1073741824 => -ERR the value would be larger than proto-max-bulk-len
         BF.RESERVE k 0.01 99999999 => -OOM command not allowed when used memory > 'maxmemory'.
         BF.RESERVE k 0.01 9 FOO => -ERR unknown argument
         BF.RESERVE k 1e-300 9 EXPANSION 32768 => +OK
         BF.MADD k 1 2 3 4 5 6 7 8 => [:1 :1 :1 :1 :1 :1 :1 :1]
         BF.MADD k 9 10 11 => [:1 -OOM command not allowed when used memory > 'maxmemory'.]
         BF.ADD k 10 => -OOM command not allowed when used memory > 'maxmemory'.
         COPY k copy => :1
         BF.CARD copy => :9",
    );
    let log = local.log();
    assert_eq!(log[log.len() - 2..], ["BF.INSERT k ITEMS 9", "COPY k copy"]);
}

#[test]
fn debug_describes_each_layer() {
    let mut local = Local::default();
    local.check("BF.INSERT k CAPACITY 1 ERROR 0.01 ITEMS a b => [:1 :1]");
    let layer = |fields: &str| format!(r#""bytes:8 bits:64 {fields}""#);
    local.check(&format!(
        r#"BF.DEBUG k => ["size:2" {} {}]"#,
        layer("hashes:8 hashwidth:64 capacity:1 size:1 ratio:0.005"),
        layer("hashes:9 hashwidth:64 capacity:2 size:1 ratio:0.0025"),
    ));
}
