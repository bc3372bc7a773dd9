//! The properties for which other code treats a command specially, so that no code tests a name.

use bitflags::bitflags;

bitflags! {
    /// What a command does, beyond its [`Flags`](super::Flags). COMMAND INFO prints none of these.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Properties: u32 {
        /// It deletes the keys that it names, and replies with their number.
        const DELETES_KEYS = 1 << 0;
        /// It removes members of one key, and replies with their number.
        const REMOVES_MEMBERS = 1 << 1;
        /// It lists all keys that match the pattern in its first argument.
        const MATCHES_KEYS = 1 << 2;
        /// It returns a page of a set.
        const SCANS_SET = 1 << 3;
        /// Its effect is the same whatever its keys held before.
        const IGNORES_OLD_VALUES = 1 << 4;
        /// It has the arguments of SET, some of whose options read the old value.
        const SETS_STRING = 1 << 5;
        /// It moves a key to another name, and replaces that name's value.
        const RENAMES = 1 << 6;
        /// It changes all keys of a database without naming them.
        const REPLACES_DATABASE = 1 << 7;
        /// Its purpose is its effect on eviction.
        const ONLY_TOUCHES = 1 << 8;
        /// Its reply has each field with its value, so no client needs their order.
        const LISTS_PAIRS = 1 << 9;
        /// Its reply has the only copy of a value.
        const TAKES_VALUE = 1 << 10;
        /// It runs the script whose text is its first argument.
        const RUNS_TEXT = 1 << 11;
        /// It runs the script whose digest is its first argument.
        const RUNS_DIGEST = 1 << 12;
        /// It runs the function that its first argument names.
        const RUNS_FUNCTION = 1 << 13;
        /// It caches the script that follows its subcommand.
        const LOADS_SCRIPT = 1 << 14;
        const FLUSHES_SCRIPTS = 1 << 15;
        const KILLS_SCRIPT = 1 << 16;
        /// It begins or ends subscriptions to patterns.
        const CHANNEL_PATTERNS = 1 << 17;
        const KILLS_CLIENTS = 1 << 18;
        const UNBLOCKS_CLIENT = 1 << 19;
        /// It shows or resets the log of denied requests.
        const SHOWS_DENIALS = 1 << 20;
        /// Only nodes send it, so a gateway's statistics and the slow log omit it.
        const BETWEEN_NODES = 1 << 21;
        /// It stands for the MONITOR of a gateway's client.
        const MONITORS = 1 << 22;
        /// It takes elements from one key and adds them to another, as a queue's worker does.
        const MOVES_ELEMENTS = 1 << 23;
        /// It usually changes a collection without adding an element.
        const UPDATES_ELEMENTS = 1 << 24;
        /// It adds elements to a list or stream, where a worker may wait for them.
        const PUSHES = 1 << 25;
        /// It always stores a string with a TTL.
        const SETS_TTL = 1 << 26;
    }
}
