//! The HTTP port without a socket, for its fuzz target.

use std::convert::Infallible;
use std::sync::Arc;

use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use super::connection::{answer, protocol};
use super::routes::Routes;
use crate::server::accept::Admitter;
use crate::server::net::Address;
use crate::state::Server;

/// Serves one connection that sends `input`, and returns what it receives. The default user needs
/// a password, because the console's overview would otherwise start to collect through sockets.
pub fn exercise_http(server: &Arc<Server>, input: &[u8]) -> Vec<u8> {
    let routes = Routes::new(Admitter { server: Arc::clone(server), workers: Arc::new([]) });
    let peer = Address::Path(String::new());
    let service = service_fn(|request| async {
        Ok::<_, Infallible>(answer(request, peer.clone(), false, &routes).await)
    });
    let mut output = Vec::new();
    let stream = TokioIo::new(tokio::io::join(input, &mut output));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    _ = runtime.expect("a runtime").block_on(protocol().serve_connection(stream, service));
    output
}

#[test]
fn each_request_of_a_connection_is_answered() {
    let mut local = crate::engine::testing::Local::with_settings(Default::default());
    local.require_password(b"secret");
    let input = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\nGET /metrics HTTP/1.0\r\n\r\n";
    let output = String::from_utf8(exercise_http(&local.server, input)).expect("text");
    assert!(output.starts_with("HTTP/1.1 200") && output.contains("HTTP/1.0 401"), "{output}");
}
