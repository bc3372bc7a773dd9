//! The write permissions for the state that all components of the cluster read.
//!
//! A method that lends such state mutably takes the [`Key`] of one component. That component
//! implements [`Writer`] for its name below, with a key type that only it can construct. So another
//! component has no key, and cannot declare one either, because its implementation would conflict.

pub trait Writer {
    type Key;
}

pub type Key<Component> = <Component as Writer>::Key;

pub enum Gossip {}
pub enum Jobs {}
pub enum Ownership {}
pub enum SlotMap {}
pub enum ShardBridge {}
pub enum Failover {}
pub enum DatabaseMoves {}

/// Defines the constant `KEY` for the calling module and its children.
macro_rules! declare_writer {
    ($component:ident) => {
        pub struct WriteKey(());
        const KEY: WriteKey = WriteKey(());

        impl $crate::cluster::topology::writers::Writer
            for $crate::cluster::topology::writers::$component
        {
            type Key = WriteKey;
        }
    };
}

pub(in crate::cluster) use declare_writer;
