//! DEBUG subcommands that crash the process on purpose, to test crash reports and supervisors.

use std::hint::black_box;

use signal_hook::consts::SIGSEGV;

use crate::commands::{Args, Ctx, Reply};
use crate::spec::{CmdError, CmdResult};

pub(super) fn panic(_: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    panic!("DEBUG PANIC was called");
}

pub(super) fn segfault(_: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    let raised = signal_hook::low_level::raise(SIGSEGV);
    raised.map(|()| Reply::Ok).map_err(|error| CmdError::owned(format!("ERR {error}")))
}

/// Asks for more memory than the address space has.
pub(super) fn out_of_memory(_: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    drop(black_box(Vec::<u8>::with_capacity(black_box(usize::MAX / 4))));
    Ok(Reply::Ok)
}

pub(super) fn stack_overflow(_: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    fn descend(depth: i64) -> i64 {
        let frame = black_box([depth; 64]);
        if frame[0] < 0 { 0 } else { descend(depth + 1) ^ black_box(&frame)[1] }
    }
    Ok(Reply::Int(descend(0)))
}
