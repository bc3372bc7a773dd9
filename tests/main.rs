//! The integration tests, one module per suite. They are one binary, because each further binary
//! links the whole server again. `docs/internals/testing.md` describes the suites.

mod autopilot;
mod bad_input;
mod clients;
mod cluster;
mod cluster_tool;
mod combinations;
mod commands;
mod config;
mod connections;
mod defrag;
mod differential;
mod durability;
mod eviction;
mod gateway;
mod module_types;
mod monitoring;
mod newer_servers;
mod operations;
mod persistence;
mod replication;
mod resources;
mod scripts;
mod sentinel;
mod stories;
mod stress;
mod tls;
