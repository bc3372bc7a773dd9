//! A pool of links, one for each node.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Address, Link, Login, ToolError};
use crate::resp::Value;

/// The connections of one thread, opened when they are needed.
#[derive(Default)]
pub struct Links {
    login: Login,
    limit: Duration,
    /// The database that each new link selects.
    database: u32,
    /// Whether each new link calls [`Link::use_internal_addresses`].
    has_internal_addresses: bool,
    /// Whether each new link calls [`Link::name_as_tool`].
    is_named: bool,
    open: BTreeMap<Address, Link>,
    /// The results of [`Links::migrate_port`], by source and target.
    migrate_ports: BTreeMap<(Address, Address), u16>,
}

impl Links {
    pub fn new(login: Login, limit: Duration) -> Links {
        Links { login, limit, ..Links::default() }
    }

    /// Makes the nodes redirect to the addresses that they use among themselves.
    pub(super) fn with_internal_addresses(self) -> Links {
        Links { has_internal_addresses: true, ..self }
    }

    /// Calls [`Link::name_as_tool`] on all later connections.
    pub fn name_as_tool(&mut self) {
        self.is_named = true;
        self.forget();
    }

    pub fn login(&self) -> &Login {
        &self.login
    }

    pub fn database(&self) -> u32 {
        self.database
    }

    /// Makes all connections use this database. One whose SELECT fails is closed, so the error
    /// occurs when it is opened again.
    pub fn select(&mut self, database: u32) {
        self.database = database;
        self.open.retain(|_, link| link.select(database).is_ok());
    }

    /// The connection to a node. If it breaks, the caller must [drop](Links::forget) it.
    ///
    /// # Errors
    /// As [`Link::open`].
    pub fn to(&mut self, address: &Address) -> Result<&mut Link, ToolError> {
        let (link, _) = self.take(address)?;
        Ok(self.put(link))
    }

    /// Takes a node's link out of the pool, or opens one. The flag is true for a pooled link.
    pub(super) fn take(&mut self, address: &Address) -> Result<(Link, bool), ToolError> {
        if let Some(link) = self.open.remove(address) {
            return Ok((link, true));
        }
        let mut link = Link::open(address, &self.login, self.limit)?;
        if self.has_internal_addresses {
            link.use_internal_addresses()?;
        }
        if self.is_named {
            link.name_as_tool()?;
        }
        link.select(self.database)?;
        Ok((link, false))
    }

    pub(super) fn put(&mut self, link: Link) -> &mut Link {
        self.open.entry(link.address().clone()).or_insert(link)
    }

    /// Runs `exchange`, which must be safe to repeat: if the node has closed the connection, for
    /// example after an idle timeout, it runs once more on a new one.
    ///
    /// # Errors
    /// As [`Link::open`], or that of `exchange`.
    pub fn with<T>(
        &mut self,
        address: &Address,
        mut exchange: impl FnMut(&mut Link) -> Result<T, ToolError>,
    ) -> Result<T, ToolError> {
        loop {
            let (mut link, was_open) = self.take(address)?;
            let result = link.limit_waits(self.limit).and_then(|()| exchange(&mut link));
            match &result {
                Err(error) if was_open && error.is_closed() => continue,
                Err(ToolError::Unreachable { .. }) => {}
                _ => _ = self.put(link),
            }
            return result;
        }
    }

    /// [`Link::query`] for a command that is safe to repeat.
    ///
    /// # Errors
    /// If the node does not answer, or refuses.
    pub fn query<A: AsRef<[u8]>>(
        &mut self,
        node: &Address,
        command: &[A],
    ) -> Result<Value, ToolError> {
        self.with(node, |link| link.query(command))
    }

    /// The value of a numeric setting; `None` if the node has no such setting.
    ///
    /// # Errors
    /// If the node does not answer, or refuses.
    pub fn setting(&mut self, node: &Address, name: &str) -> Result<Option<i64>, ToolError> {
        Ok(self.with(node, |link| link.setting(name))?.parse().ok())
    }

    /// The port of `to` that a MIGRATE on `from` must name. MIGRATE uses TLS under `tls-cluster`,
    /// which may differ from the tool's own connections. If a node refuses CONFIG GET, it is the
    /// port that the tool uses.
    ///
    /// # Errors
    /// If a connection breaks.
    pub fn migrate_port(&mut self, from: &Address, to: &Address) -> Result<u16, ToolError> {
        let route = (from.clone(), to.clone());
        if let Some(port) = self.migrate_ports.get(&route) {
            return Ok(*port);
        }
        let names: &[&str] = match (self.revealed(from, "tls-cluster")?.as_str(), &self.login.tls) {
            ("yes", None) => &["cluster-announce-tls-port", "tls-port"],
            ("no", Some(_)) => &["cluster-announce-port", "port"],
            _ => &[],
        };
        let mut ports = Vec::new();
        for name in names {
            ports.extend(self.revealed(to, name)?.parse::<u16>().ok().filter(|port| *port != 0));
        }
        Ok(*self.migrate_ports.entry(route).or_insert(ports.first().copied().unwrap_or(to.port)))
    }

    /// The value of a node's setting; empty if the node does not reveal it.
    fn revealed(&mut self, address: &Address, name: &str) -> Result<String, ToolError> {
        match self.to(address)?.setting(name) {
            Err(ToolError::Refused { .. }) => Ok(String::new()),
            value => value,
        }
    }

    /// Closes all connections, because one is broken or has an unread reply.
    pub fn forget(&mut self) {
        self.open.clear();
        self.migrate_ports.clear();
    }
}
