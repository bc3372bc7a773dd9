//! Network settings: listening addresses and connections.

use crate::config::Settings;

macro_rules! network {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Network" {
            /// The addresses to listen on, for clients and for the cluster bus.
            ///
            /// `*` is every IPv4 address, `::*` every IPv6 address. An address that begins with `-`
            /// may be missing on this machine; any other that cannot be bound is an error.
            bind: Vec<Vec<u8>> = to_args(&["*", "-::*"]),
                ArgList { max: 16, if_more: "Too many bind addresses specified." }, AtRuntime;

            /// The local address of connections this server opens to other nodes; empty lets the
            /// system choose.
            bind_source_addr: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The port for clients. Zero switches it off, for example to serve TLS or a Unix
            /// socket only.
            port: u16 = 6379, Int(0..=65_535), AtRuntime;

            /// How many connections may wait to be accepted. The kernel's `somaxconn` bounds it as
            /// well.
            tcp_backlog: u32 = 511, Int(0..=INT_MAX), AtStart;

            /// The path of a Unix socket to listen on; empty for none.
            unixsocket: Option<Vec<u8>> = None, OptionalText, AtStart;

            /// The permissions of the Unix socket. With zero, the process's umask decides.
            unixsocketperm: u32 = 0, Octal, AtStart;

            /// Refuse connections from other machines while the default user has no password.
            protected_mode: bool = true, YesNo, AtRuntime;

            /// Close a client's connection after it was idle for this long.
            ///
            /// Unit: seconds. Zero disables the timeout. Replicas, subscribers and blocked clients
            /// are exempt.
            timeout: u32 = 0, Int(0..=INT_MAX), AtRuntime + SHARED;

            /// The TCP keepalive interval, which detects dead peers on idle connections.
            ///
            /// Unit: seconds. Zero disables keepalive.
            tcp_keepalive: u32 = 300, Int(0..=INT_MAX), AtRuntime + SHARED;

            /// How many clients may be connected at the same time; more are refused with an error.
            ///
            /// A node lowers it if the limit on open files is too small for that many clients plus
            /// a reserve. Cluster bus links do not count.
            maxclients: u32 = 10_000, Int(1..=4_294_967_295), AtRuntime;
        } }
    };
}

pub(super) use network;

impl Settings {
    /// `tls-port` or `port`.
    #[must_use]
    pub fn client_port(&self, is_tls: bool) -> u16 {
        if is_tls { self.tls_port } else { self.port }
    }

    /// The port that identifies this server: `port`, or `tls-port` if there is no other.
    #[must_use]
    pub fn identifying_port(&self) -> u16 {
        self.client_port(self.port == 0)
    }

    /// The port that a replica or a sentinel announces: `tls-port` with `tls-replication`,
    /// otherwise `port`. If that port is zero, the other one is used.
    #[must_use]
    pub fn replication_port(&self) -> u16 {
        match self.client_port(self.tls_replication) {
            0 => self.identifying_port(),
            port => port,
        }
    }
}
