//! Outbound bus connections, opened at the state machine's request.

use std::time::Duration;

use tokio::sync::mpsc::Sender;

use super::link::Event;
use crate::base::NodeId;
use crate::server::net::Dialer;

/// Where to connect to.
pub(super) struct Target {
    pub node: NodeId,
    /// An IP address or a host name.
    pub ip: String,
    pub bus_port: u16,
    pub timeout: Duration,
}

/// Opens a connection, and reports the result with exactly one event.
pub(super) async fn connect(target: Target, dialer: Dialer, events: Sender<Event>) {
    let Target { node, ip, bus_port, timeout } = target;
    let event = match dialer.dial(&ip, bus_port, timeout).await {
        Ok(stream) => Event::Connected { node, stream, ip, bus_port },
        Err(error) => {
            tracing::debug!(%node, ip, %error, "bus connection failed");
            Event::ConnectFailed { node }
        }
    };
    drop(events.send(event).await);
}
