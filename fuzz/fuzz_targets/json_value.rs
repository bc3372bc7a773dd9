//! JSON text from a client or a file, and CBOR from a file.

#![no_main]

use redpoll::types::json::{Json, Layout, Node};

fn check(json: &Json<'_>) {
    let node = Node::new(json.value());
    node.check();
    assert_eq!(node.value().text(), json.text());
    let pretty = Layout { indent: b"\t", newline: b"\n", space: b" " }.apply(json.value());
    for text in [json.text().to_vec(), pretty] {
        let again = Json::parse_stored(text).expect("a value's own text");
        assert!(again.value().equals(json.value()));
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(json) = Json::parse(bytes) {
        check(&json);
        assert_eq!(Json::parse(json.text()).expect("minimal text").text(), json.text());
    }
    Json::parse_stored(bytes.to_vec()).iter().chain(&Json::from_cbor(bytes)).for_each(check);
});
