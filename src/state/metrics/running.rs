//! The command that the current thread started last, for crash reports.
//!
//! Recording a command costs two stores to thread-local memory. Nothing is cleared when the command
//! ends, so a crash while its writes are propagated is still attributed to it.

use std::cell::Cell;

/// A command, its client, and the latest command nested in it, as in a script or transaction.
/// Commands are given by their index in the command table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Running {
    pub client: u64,
    pub command: usize,
    pub nested: Option<usize>,
}

thread_local! {
    // Constant initializers and no destructors: a signal handler may read these.
    static CLIENT: Cell<u64> = const { Cell::new(0) };
    /// The index plus one of the command in the low half, and of the nested one in the high half.
    static COMMANDS: Cell<u64> = const { Cell::new(0) };
}

const LOW_HALF: u64 = u32::MAX as u64;

/// Records a command that a client sent.
#[inline]
pub fn record(command: usize, client: u64) {
    COMMANDS.set((command as u64).wrapping_add(1));
    CLIENT.set(client);
}

/// Records a command that runs in a transaction or a script, or for a client that was blocked.
#[inline]
pub fn record_nested(command: usize) {
    COMMANDS.set(COMMANDS.get() & LOW_HALF | (command as u64).wrapping_add(1) << 32);
}

/// The latest record of this thread; `None` if it has run no command.
#[must_use]
pub fn latest() -> Option<Running> {
    let index = |half: u64| (half as usize).checked_sub(1);
    let commands = COMMANDS.get();
    let command = index(commands & LOW_HALF)?;
    Some(Running { client: CLIENT.get(), command, nested: index(commands >> 32) })
}
