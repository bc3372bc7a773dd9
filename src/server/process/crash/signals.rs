//! The handler of fatal signals, and the async-signal-safe system calls of a crash report.

#![expect(unsafe_code, reason = "signal handlers and raw system calls")]

use std::ffi::{CStr, c_int, c_void};
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Report, allocator};

/// The signals that are reported, and what they usually mean.
const FATAL: [(c_int, &str); 5] = [
    (libc::SIGSEGV, "SIGSEGV (invalid memory access or stack overflow)"),
    (libc::SIGBUS, "SIGBUS (invalid memory access)"),
    (libc::SIGILL, "SIGILL (illegal instruction)"),
    (libc::SIGFPE, "SIGFPE (arithmetic error)"),
    (libc::SIGABRT, "SIGABRT (abort)"),
];

/// A report that takes longer than this, for example on a blocked pipe, is abandoned.
const REPORT_SECONDS_MAX: u32 = 20;
const FRAMES_MAX: usize = 48;
/// Addresses within this distance above the executable's base are in the executable.
const EXECUTABLE_BYTES_MAX: usize = 1 << 30;

/// The address at which the executable is loaded.
static BASE: AtomicUsize = AtomicUsize::new(0);

pub(super) fn install() {
    // Capture once now: the first call loads the unwinder and allocates, which a handler must not.
    capture(&mut [std::ptr::null_mut()]);
    // SAFETY: `Dl_info` consists of pointers, which may be null, and is valid for writes.
    let base = unsafe {
        let mut info: libc::Dl_info = std::mem::zeroed();
        libc::dladdr(install as *const c_void, &raw mut info);
        info.dli_fbase
    };
    BASE.store(base.addr(), Ordering::Relaxed);
    for (signal, _) in FATAL {
        // The standard library gives each thread a small alternate stack for stack overflows.
        let flags = if signal == libc::SIGSEGV { libc::SA_ONSTACK } else { 0 };
        set_action(signal, Some(report_signal), flags);
    }
}

/// Installs a handler, or the default action.
fn set_action(signal: c_int, handler: Option<extern "C" fn(c_int)>, flags: c_int) {
    // SAFETY: all zeroes is a valid `sigaction` with an empty mask. The handler has the signature
    // that the kernel expects without `SA_SIGINFO`.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handler.map_or(libc::SIG_DFL, |handler| handler as usize);
        action.sa_flags = flags | libc::SA_NODEFER;
        libc::sigaction(signal, &raw const action, std::ptr::null_mut());
    }
}

extern "C" fn report_signal(signal: c_int) {
    let cause = match FATAL.iter().find(|(known, _)| *known == signal) {
        Some((libc::SIGABRT, _)) if allocator::has_failed() => "SIGABRT (out of memory)",
        known => known.map_or("a signal", |(_, cause)| cause),
    };
    // Another fault on the alternate stack would overwrite this handler's frames.
    set_action(libc::SIGSEGV, None, 0);
    let report = Report::begin(cause);
    report.line("backtrace (resolve the offsets with `addr2line -Cfipe PATH-OF-REDPOLL`):");
    let mut frames = [std::ptr::null_mut(); FRAMES_MAX];
    let count = capture(&mut frames);
    for &frame in frames.iter().take(count) {
        match frame.addr().wrapping_sub(BASE.load(Ordering::Relaxed)) {
            offset @ ..EXECUTABLE_BYTES_MAX => report.line(format_args!("  redpoll {offset:#x}")),
            _ => report.line(format_args!("  library {frame:p}")),
        }
    }
    report.end(signal)
}

/// Stores this thread's return addresses in `frames`, and returns their number.
#[cfg(target_env = "gnu")]
fn capture(frames: &mut [*mut c_void]) -> usize {
    // SAFETY: the pointer is valid for that many writes.
    let count = unsafe { libc::backtrace(frames.as_mut_ptr(), frames.len() as c_int) };
    usize::try_from(count).unwrap_or(0)
}

/// Only glibc can walk the stack in a signal handler.
#[cfg(not(target_env = "gnu"))]
fn capture(_: &mut [*mut c_void]) -> usize {
    0
}

/// Makes sure that the process ends even if the report blocks.
pub(super) fn start_watchdog() {
    extern "C" fn give_up(_: c_int) {
        die(libc::SIGABRT)
    }
    set_action(libc::SIGALRM, Some(give_up), 0);
    // SAFETY: the call takes no pointers.
    unsafe { libc::alarm(REPORT_SECONDS_MAX) };
}

/// Ends the process by the default action of `signal`, with a core dump if those are enabled.
pub(super) fn die(signal: c_int) -> ! {
    set_action(signal, None, 0);
    // SAFETY: the calls take no pointers.
    unsafe {
        libc::raise(signal);
        // In process 1 the kernel ignores the signal, so exit with the status that shells use.
        libc::_exit(128 + signal)
    }
}

pub(super) fn wait_forever() -> ! {
    loop {
        // SAFETY: the call has no arguments.
        unsafe { libc::pause() };
    }
}

pub(super) fn open_for_append(path: &CStr) -> Option<c_int> {
    let flags = libc::O_WRONLY | libc::O_APPEND | libc::O_CREAT | libc::O_CLOEXEC;
    // SAFETY: the path ends with a zero byte, and `O_CREAT` has its mode.
    let descriptor = unsafe { libc::open(path.as_ptr(), flags, 0o666 as libc::c_uint) };
    (descriptor >= 0).then_some(descriptor)
}

/// Writes as much as the descriptor accepts.
pub(super) fn write_all(descriptor: c_int, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        // SAFETY: the pointer is valid for that many reads.
        let written = unsafe { libc::write(descriptor, bytes.as_ptr().cast(), bytes.len()) };
        match usize::try_from(written) {
            Ok(written @ 1..) => bytes = &bytes[written..],
            Err(_) if io::Error::last_os_error().kind() == ErrorKind::Interrupted => {}
            _ => return,
        }
    }
}

/// The kernel's name of the current thread. Displaying it does not allocate.
pub(super) struct ThreadName;

impl fmt::Display for ThreadName {
    #[cfg(not(target_os = "linux"))]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut name = [0_u8; 64];
        // SAFETY: the call writes at most the given size.
        unsafe {
            libc::pthread_getname_np(libc::pthread_self(), name.as_mut_ptr().cast(), name.len());
        }
        let name = CStr::from_bytes_until_nul(&name).ok().and_then(|name| name.to_str().ok());
        f.write_str(name.filter(|name| !name.is_empty()).unwrap_or("main"))
    }

    #[cfg(target_os = "linux")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut name = [0_u8; 16];
        // SAFETY: the kernel writes at most 16 bytes, and `gettid` has no arguments.
        let id = unsafe {
            libc::prctl(libc::PR_GET_NAME, name.as_mut_ptr());
            libc::gettid()
        };
        let name = CStr::from_bytes_until_nul(&name).ok().and_then(|name| name.to_str().ok());
        let is_main = id.unsigned_abs() == std::process::id();
        f.write_str(if is_main { "main" } else { name.unwrap_or("?") })
    }
}
