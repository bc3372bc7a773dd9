//! Keyspace events: their names and their `notify-keyspace-events` classes.

use bitflags::bitflags;

bitflags! {
    /// Classes that `notify-keyspace-events` switches on, one letter each.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct EventClass: u32 {
        const KEYSPACE = 1 << 0;
        const KEYEVENT = 1 << 1;
        const GENERIC = 1 << 2;
        const STRING = 1 << 3;
        const LIST = 1 << 4;
        const SET = 1 << 5;
        const HASH = 1 << 6;
        const ZSET = 1 << 7;
        const EXPIRED = 1 << 8;
        const EVICTED = 1 << 9;
        const STREAM = 1 << 10;
        const KEY_MISS = 1 << 11;
        const MODULE = 1 << 12;
        const NEW = 1 << 13;
        /// Events of Redis' arrays, which cannot exist here.
        const ARRAY = 1 << 14;
        const OVERWRITTEN = 1 << 15;
        const TYPE_CHANGED = 1 << 16;
        const SUBKEYSPACE = 1 << 17;
        const SUBKEYEVENT = 1 << 18;
        const SUBKEYSPACE_ITEM = 1 << 19;
        const SUBKEYSPACE_EVENT = 1 << 20;
    }
}

impl EventClass {
    /// The classes and channels of Redis 8 that are accepted but never published.
    pub const UNPUBLISHED: EventClass = EventClass::OVERWRITTEN
        .union(EventClass::TYPE_CHANGED)
        .union(EventClass::SUBKEYSPACE)
        .union(EventClass::SUBKEYEVENT)
        .union(EventClass::SUBKEYSPACE_ITEM)
        .union(EventClass::SUBKEYSPACE_EVENT);
}

/// One kind of change: its class and the name subscribers see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    pub class: EventClass,
    pub name: &'static str,
}

impl Event {
    #[must_use]
    pub const fn generic(name: &'static str) -> Event {
        Event { class: EventClass::GENERIC, name }
    }

    #[must_use]
    pub const fn string(name: &'static str) -> Event {
        Event { class: EventClass::STRING, name }
    }

    #[must_use]
    pub const fn list(name: &'static str) -> Event {
        Event { class: EventClass::LIST, name }
    }

    #[must_use]
    pub const fn set(name: &'static str) -> Event {
        Event { class: EventClass::SET, name }
    }

    #[must_use]
    pub const fn hash(name: &'static str) -> Event {
        Event { class: EventClass::HASH, name }
    }

    #[must_use]
    pub const fn zset(name: &'static str) -> Event {
        Event { class: EventClass::ZSET, name }
    }

    #[must_use]
    pub const fn stream(name: &'static str) -> Event {
        Event { class: EventClass::STREAM, name }
    }

    /// A change of representation only. It is counted and propagated, but no event is published.
    pub const SILENT: Event = Event { class: EventClass::empty(), name: "" };
    pub const DEL: Event = Event::generic("del");
    pub const EXPIRE: Event = Event::generic("expire");
    /// Fields of a hash have expired.
    pub const HASH_EXPIRED: Event = Event::hash("hexpired");
    pub const EXPIRED: Event = Event { class: EventClass::EXPIRED, name: "expired" };
    pub const NEW: Event = Event { class: EventClass::NEW, name: "new" };
    pub const MISSED: Event = Event { class: EventClass::KEY_MISS, name: "keymiss" };
    pub const EVICTED: Event = Event { class: EventClass::EVICTED, name: "evicted" };
}
