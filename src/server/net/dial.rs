//! Outgoing connections to other nodes, and the choice of their source address.
//!
//! Peers treat a connection's source address as the node's address, unless the node announces
//! another.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use tokio::net::TcpSocket;
use tokio::time::{Instant, timeout};

use super::encrypted::handshake_timeout;
use super::names::Names;
use super::{Stream, handshakes, tls};
use crate::config::Settings;

/// The policy for the source address of outgoing connections.
#[derive(Clone, Debug, Default)]
pub(in crate::server) struct Source {
    /// `bind-source-addr`.
    wanted: Option<IpAddr>,
    /// The addresses on which this node listens for peers.
    listens_at: Vec<IpAddr>,
}

impl Source {
    /// Reads `bind-source-addr` from the settings.
    pub(in crate::server) fn new(settings: &Settings, listens_at: Vec<IpAddr>) -> Source {
        let wanted = settings.bind_source_addr.as_deref();
        let wanted = wanted.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
        Source { wanted: wanted.filter(|ip: &IpAddr| !ip.is_unspecified()), listens_at }
    }

    /// Applies changed settings.
    pub(in crate::server) fn reconfigure(&mut self, settings: &Settings) {
        *self = Source::new(settings, std::mem::take(&mut self.listens_at));
    }

    /// The source address for connecting to `to`. `None` leaves the choice to the system.
    ///
    /// The system does not know that this node listens on only some addresses. If it chose another,
    /// peers could not connect back.
    fn towards(&self, to: SocketAddr) -> Option<IpAddr> {
        let fits = |ip: &IpAddr| ip.is_ipv4() == to.is_ipv4();
        if self.wanted.is_some() {
            return self.wanted.filter(fits);
        }
        let here: Vec<IpAddr> = self.listens_at.iter().copied().filter(fits).collect();
        if here.is_empty() || here.iter().any(IpAddr::is_unspecified) {
            return None;
        }
        let chosen = route(to)?;
        let alike = |ip: &IpAddr| ip.is_loopback() == chosen.is_loopback();
        if here.contains(&chosen) { None } else { here.into_iter().find(alike) }
    }
}

/// The source address that the system would choose. No packet is sent.
fn route(to: SocketAddr) -> Option<IpAddr> {
    let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(to).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

/// Opens outgoing connections. Clones share the cache of host name lookups.
#[derive(Clone, Default)]
pub(in crate::server) struct Dialer {
    pub source: Source,
    names: Names,
    /// The latest source address that turned out not to be this machine's.
    unusable: Rc<Cell<Option<IpAddr>>>,
}

impl Dialer {
    pub(in crate::server) fn new(source: Source) -> Dialer {
        Dialer { source, ..Dialer::default() }
    }

    /// Connects to `host`, an address or a name, within the timeout `time_limit`. If a name has
    /// several addresses, each gets an equal share of the time.
    ///
    /// # Errors
    /// If none of them accepts.
    pub(in crate::server) async fn dial(
        &self,
        host: &str,
        port: u16,
        time_limit: Duration,
    ) -> io::Result<Stream> {
        let opened = timeout(time_limit, self.try_all(host, port, time_limit)).await;
        opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// [`Dialer::dial`], followed by a handshake if `tls` is given. `time_limit` covers both.
    ///
    /// # Errors
    /// If no address accepts, or the handshake fails.
    pub(in crate::server) async fn dial_with(
        &self,
        host: &str,
        port: u16,
        time_limit: Duration,
        tls: Option<Arc<ClientConfig>>,
    ) -> io::Result<Stream> {
        let started = Instant::now();
        let stream = self.dial(host, port, time_limit).await?;
        let Some(config) = tls else { return Ok(stream) };
        let handshake = handshakes::connect(stream, config, tls::server_name(host));
        let opened = timeout(time_limit.saturating_sub(started.elapsed()), handshake).await;
        opened.unwrap_or_else(|_| Err(handshake_timeout()))
    }

    /// Like [`Dialer::dial_with`], using the node's own certificates if `is_tls`.
    ///
    /// # Errors
    /// If no address accepts, or the handshake fails.
    pub(in crate::server) async fn dial_link(
        &self,
        host: &str,
        port: u16,
        time_limit: Duration,
        is_tls: bool,
    ) -> io::Result<Stream> {
        let opened = self.dial_with(host, port, time_limit, link_config(is_tls)?).await;
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => io::Error::new(error.kind(), tls::explain(&error)),
            _ => error,
        })
    }

    /// Resolves a host name.
    ///
    /// # Errors
    /// If it does not resolve, or too many lookups are running.
    pub(in crate::server) async fn look_up(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        self.names.look_up(name).await
    }

    async fn try_all(&self, host: &str, port: u16, time_limit: Duration) -> io::Result<Stream> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return self.connect(SocketAddr::new(ip, port)).await;
        }
        let found = self.names.look_up(host).await?;
        let mut failure = io::Error::other("the name has no address");
        let share = time_limit / u32::try_from(found.len()).unwrap_or(u32::MAX).max(1);
        for mut address in found {
            address.set_port(port);
            match timeout(share, self.connect(address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => failure = error,
                Err(_) => failure = io::ErrorKind::TimedOut.into(),
            }
        }
        Err(failure)
    }

    /// Connects from the preferred source address, or from the system's choice if that is unusable.
    async fn connect(&self, to: SocketAddr) -> io::Result<Stream> {
        let socket = || if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
        if let Some(from) = self.source.towards(to) {
            let bound = socket()?;
            let opened = match bound.bind(SocketAddr::new(from, 0)) {
                Ok(()) => bound.connect(to).await,
                Err(error) => {
                    self.log_unusable(from, &error);
                    Err(error)
                }
            };
            match opened {
                Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => {
                    tracing::debug!(%from, %to, %error, "source address not used");
                }
                settled => return settled.and_then(ready),
            }
        }
        ready(socket()?.connect(to).await?)
    }

    /// Logs an unusable source address only once, because unreachable peers are dialled ten times a
    /// second.
    fn log_unusable(&self, from: IpAddr, error: &io::Error) {
        if self.unusable.replace(Some(from)) != Some(from) {
            tracing::warn!(%from, %error, "this machine has no such address to connect from");
        }
    }
}

/// The configuration for an outgoing link, or `None` for a plain one.
///
/// # Errors
/// If TLS is wanted but not configured.
pub(in crate::server) fn link_config(is_tls: bool) -> io::Result<Option<Arc<ClientConfig>>> {
    is_tls.then(|| Ok(Arc::clone(&tls::current()?.outgoing))).transpose()
}

fn ready(stream: tokio::net::TcpStream) -> io::Result<Stream> {
    stream.set_nodelay(true)?;
    Ok(Stream::Tcp(stream))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// The source address that a peer on 127.0.0.1 sees, for a node with these settings.
    async fn seen_from(wanted: Option<&str>, listens_at: &[&str]) -> String {
        let peer = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = peer.local_addr().expect("bound").port();
        let settings = Settings {
            bind_source_addr: wanted.map(|ip| ip.as_bytes().to_vec()),
            ..Settings::default()
        };
        let listens_at = listens_at.iter().map(|text| text.parse().expect("an ip")).collect();
        let dialer = Dialer::new(Source::new(&settings, listens_at));
        let opened = dialer.dial("127.0.0.1", port, Duration::from_secs(60));
        let (opened, accepted) = tokio::join!(opened, peer.accept());
        drop(opened.expect("connected"));
        accepted.expect("accepted").1.ip().to_string()
    }

    #[tokio::test]
    async fn peers_see_an_address_at_which_they_find_the_node() {
        assert_eq!(seen_from(None, &["0.0.0.0"]).await, "127.0.0.1");
        assert_eq!(seen_from(None, &["127.0.0.5", "127.0.0.1"]).await, "127.0.0.1");
        assert_eq!(seen_from(None, &["127.0.0.5"]).await, "127.0.0.5", "it is nowhere else");
        assert_eq!(seen_from(None, &["192.0.2.1", "::1"]).await, "127.0.0.1");
        assert_eq!(seen_from(Some("127.0.0.7"), &["127.0.0.1"]).await, "127.0.0.7");
        assert_eq!(seen_from(Some("0.0.0.0"), &["127.0.0.5"]).await, "127.0.0.5", "it is none");
        assert_eq!(seen_from(Some("192.0.2.1"), &["127.0.0.1"]).await, "127.0.0.1", "not ours");
        assert_eq!(seen_from(Some("::1"), &["127.0.0.1"]).await, "127.0.0.1", "of the other kind");
    }
}
