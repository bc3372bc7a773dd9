//! Settings of the gateway.

use crate::config::Settings;

macro_rules! gateway {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Gateway" {
            /// The port on which the cluster looks like one standalone server, on the `bind`
            /// addresses. It needs `cluster-secret`. Zero switches it off.
            gateway_port: u16 = 0, Int(0..=65_535), AtRuntime + OURS;

            /// The same as `gateway-port`, with TLS.
            gateway_tls_port: u16 = 0, Int(0..=65_535), AtRuntime + OURS;

            /// Milliseconds for which a gateway request waits for its shard. Keep it above
            /// `cluster-node-timeout`, so that it outlasts a failover.
            gateway_timeout: Millis = Millis(30_000), Int(1..=i64::MAX), AtRuntime + OURS + SHARED;

            /// The `host:port` that the gateway gives to cluster clients, such as a load
            /// balancer's. By default it is the local address of the client's connection.
            gateway_announce: Option<Vec<u8>> = None, OptionalText, AtRuntime + OURS;
        } }
    };
}
pub(super) use gateway;

impl Settings {
    #[must_use]
    pub fn has_gateway(&self) -> bool {
        self.gateway_port != 0 || self.gateway_tls_port != 0
    }

    /// The secret that this node proves in PEER LOGIN. If only `cluster-secret-alternate` is set,
    /// that one is used, although the cluster bus then requires no proof.
    #[must_use]
    pub fn peer_secret(&self) -> Option<&[u8]> {
        self.cluster_secret.as_deref().or(self.cluster_secret_alternate.as_deref())
    }
}

/// Splits `host:port` or `[address]:port`.
#[must_use]
pub fn split_endpoint(text: &[u8]) -> Option<(&str, u16)> {
    let (host, port) = std::str::from_utf8(text).ok()?.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:%".contains(&byte);
    let port = port.parse().ok().filter(|&port| port != 0)?;
    (!host.is_empty() && host.bytes().all(is_valid)).then_some((host, port))
}
