//! The Rust example of docs/coding/connecting.md.

use std::time::Duration;

use redis::cluster::{ClusterClient, ClusterConnection};
use redis::{Client, Connection, RedisResult};

/// `url` is like `redis://:PASSWORD@127.0.0.1:37001`.
pub fn gateway(url: &str) -> RedisResult<Connection> {
    let connection = Client::open(url)?.get_connection_with_timeout(Duration::from_secs(5))?;
    connection.set_read_timeout(Some(Duration::from_secs(35)))?;
    Ok(connection)
}

pub fn cluster(url: &str) -> RedisResult<ClusterConnection> {
    let client = ClusterClient::builder([url]).connection_timeout(Duration::from_secs(5));
    let connection = client.build()?.get_connection()?;
    connection.set_read_timeout(Some(Duration::from_secs(35)))?;
    Ok(connection)
}
