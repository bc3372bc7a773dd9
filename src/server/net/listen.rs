//! Creation of the listening sockets.

use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Duration;

use socket2::{Domain, Protocol, Type};

use super::Listener;
use super::listener::INHERITS_OPTIONS;
use super::socket::keep_alive;
use crate::config::Settings;

const GROUPS_FILE: &str = "/etc/group";

/// Why the node cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("could not resolve the bind address {address}")]
    Resolve {
        address: String,
        #[source]
        cause: io::Error,
    },
    #[error("could not listen on {address}")]
    Bind {
        address: String,
        #[source]
        cause: io::Error,
    },
    #[error("unixsocketgroup: {GROUPS_FILE} has no group '{0}'; give the group's number instead")]
    UnknownGroup(String),
    #[error("unixsocketgroup: could not give the socket to the group '{group}'")]
    Group {
        group: String,
        #[source]
        cause: io::Error,
    },
    #[error("there is nothing to listen on: port and tls-port are 0, and no unixsocket is set")]
    Nothing,
}

/// One of the TCP ports that CONFIG SET can move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Service {
    Plain,
    Tls,
    Http,
    Gateway,
    GatewayTls,
}

impl Service {
    pub(in crate::server) const ALL: [Service; 5] =
        [Service::Plain, Service::Tls, Service::Http, Service::Gateway, Service::GatewayTls];

    /// The name of the port's setting.
    pub(in crate::server) fn setting(self) -> &'static str {
        match self {
            Service::Plain => "port",
            Service::Tls => "tls-port",
            Service::Http => "http-port",
            Service::Gateway => "gateway-port",
            Service::GatewayTls => "gateway-tls-port",
        }
    }

    pub(in crate::server) fn port(self, settings: &Settings) -> u16 {
        match self {
            Service::Plain => settings.port,
            Service::Tls => settings.tls_port,
            Service::Http => settings.http_port,
            Service::Gateway => settings.gateway_port,
            Service::GatewayTls => settings.gateway_tls_port,
        }
    }
}

/// Opens the port of each [`Service`] on every `bind` address, and the Unix socket.
///
/// # Errors
/// If an address cannot be bound, unless it is marked optional (`-::1`) and does not exist here.
pub(in crate::server) fn open_all(settings: &Settings) -> Result<Vec<Listener>, ListenError> {
    let mut listeners = open(settings, Service::Plain)?;
    listeners.extend(open(settings, Service::Tls)?);
    listeners.extend(open_unix(settings)?);
    if listeners.is_empty() {
        return Err(ListenError::Nothing);
    }
    for service in [Service::Http, Service::Gateway, Service::GatewayTls] {
        listeners.extend(open(settings, service)?);
    }
    Ok(listeners)
}

/// Opens a service's port on every `bind` address.
///
/// # Errors
/// As [`open_all`].
pub(in crate::server) fn open(
    settings: &Settings,
    service: Service,
) -> Result<Vec<Listener>, ListenError> {
    open_tcp(settings, service, service.port(settings), settings.tcp_backlog as i32)
}

/// Opens a socket on `port` for every `bind` address; none when `port` is 0.
///
/// # Errors
/// As [`open_all`].
pub(in crate::server) fn open_tcp(
    settings: &Settings,
    service: Service,
    port: u16,
    backlog: i32,
) -> Result<Vec<Listener>, ListenError> {
    let mut listeners = Vec::new();
    if port == 0 {
        return Ok(listeners);
    }
    let keepalive = Duration::from_secs(u64::from(settings.tcp_keepalive));
    for bind in &settings.bind {
        let bind = String::from_utf8_lossy(bind);
        let (address, optional) = match bind.strip_prefix('-') {
            Some(address) => (address, true),
            None => (&*bind, false),
        };
        let at = resolve(address, port)?;
        match bind_tcp(at, backlog, keepalive) {
            Ok(listener) => listeners.push(Listener::Tcp(listener, service)),
            Err(cause) if optional && is_absent(&cause) => {
                tracing::debug!(address, %cause, "optional bind address skipped");
            }
            Err(cause) => return Err(ListenError::Bind { address: at.to_string(), cause }),
        }
    }
    Ok(listeners)
}

/// The addresses, for the log.
pub(in crate::server) fn describe(listeners: &[Listener]) -> String {
    let shown = |listener: &Listener| {
        let kind = match listener.service() {
            Some(Service::Tls) => "(tls)",
            Some(Service::Http) => "(http)",
            Some(Service::Gateway) => "(gateway)",
            Some(Service::GatewayTls) => "(gateway,tls)",
            _ => "",
        };
        Some(format!("{}{kind}", listener.address().ok()?))
    };
    listeners.iter().filter_map(shown).collect::<Vec<_>>().join(" ")
}

fn open_unix(settings: &Settings) -> Result<Option<Listener>, ListenError> {
    let Some(path) = &settings.unixsocket else {
        return Ok(None);
    };
    let path = Path::new(OsStr::from_bytes(path));
    let failed = |cause| ListenError::Bind { address: path.display().to_string(), cause };
    match std::fs::remove_file(path) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(failed(cause)),
        _ => {}
    }
    let listener = UnixListener::bind(path).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    if !settings.unixsocketgroup.is_empty() {
        set_group(path, String::from_utf8_lossy(&settings.unixsocketgroup).into_owned())?;
    }
    if settings.unixsocketperm != 0 {
        let mode = std::fs::Permissions::from_mode(settings.unixsocketperm);
        std::fs::set_permissions(path, mode).map_err(failed)?;
    }
    Ok(Some(Listener::Unix(listener)))
}

/// Gives a file to a group, which is a name or a number.
fn set_group(path: &Path, group: String) -> Result<(), ListenError> {
    let groups = std::fs::read(GROUPS_FILE).unwrap_or_default();
    let groups = String::from_utf8_lossy(&groups);
    // A line is `name:password:number:members`.
    let line = groups.lines().find(|line| line.split(':').next() == Some(group.as_str()));
    let number = line.and_then(|line| line.split(':').nth(2)).unwrap_or(&group);
    let Ok(number) = number.parse() else { return Err(ListenError::UnknownGroup(group)) };
    std::os::unix::fs::chown(path, None, Some(number))
        .map_err(|cause| ListenError::Group { group, cause })
}

fn resolve(address: &str, port: u16) -> Result<SocketAddr, ListenError> {
    match address {
        "*" => return Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)),
        "::*" => return Ok(SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port)),
        _ => {}
    }
    let failed = |cause| ListenError::Resolve { address: address.to_owned(), cause };
    let mut found = (address, port).to_socket_addrs().map_err(failed)?;
    found.next().ok_or_else(|| failed(io::ErrorKind::NotFound.into()))
}

fn bind_tcp(at: SocketAddr, backlog: i32, keepalive: Duration) -> io::Result<TcpListener> {
    let socket = socket2::Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP))?;
    if at.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if INHERITS_OPTIONS {
        socket.set_tcp_nodelay(true)?;
        // The setting allows longer times than the kernel does.
        if let Err(error) = keep_alive(&socket, keepalive) {
            tracing::debug!(%error, "keepalive not set");
        }
    }
    socket.bind(&at.into())?;
    socket.listen(backlog)?;
    Ok(socket.into())
}

fn is_absent(cause: &io::Error) -> bool {
    use io::ErrorKind::{AddrNotAvailable, NetworkUnreachable, Unsupported};
    matches!(cause.kind(), AddrNotAvailable | NetworkUnreachable | Unsupported)
        || cause.raw_os_error() == Some(97) // EAFNOSUPPORT: a kernel without IPv6.
}
