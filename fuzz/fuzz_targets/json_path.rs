//! A path, and after a line break the document in which it selects.

#![no_main]

use redpoll::types::json::{Budget, Json, Node, Path};

const DEFAULT: &[u8] = br#"{"a":[1,2.5,"s",null,[true,{"a":{}}]],"b":{"a":-3,"c":"abc"}}"#;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let Ok(path) = Path::parse(parts.next().unwrap_or_default()) else { return };
    let Ok(json) = Json::parse(parts.next().unwrap_or(DEFAULT)) else { return };
    let Ok(matches) = path.select(json.value(), &mut Budget::of(json.value())) else { return };
    assert!(matches.len() <= 1 || !path.is_definite());
    let mut root = Node::new(json.value());
    for found in matches.into_iter().take(20) {
        root.visit(&[found.location], |_, node| {
            assert_eq!(node.value().text(), found.value.text(), "the location names the match");
        });
    }
    root.check();
});
