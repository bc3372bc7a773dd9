//! The number of jemalloc arenas, and the arena of each worker.
//!
//! By default jemalloc creates up to four arenas per processor, so every thread of a node gets its
//! own, although most are idle. An arena costs about 140 KB, and its free memory serves no other
//! arena. One per processor is enough to keep the workers apart.
#![cfg_attr(target_os = "linux", expect(unsafe_code, reason = "jemalloc starts before `main`"))]

use tikv_jemalloc_ctl::{Access, AsName, opt};

/// Assigns an arena to the calling worker, so that each has its own if there are enough arenas.
pub(in crate::server) fn bind_worker(index: usize) {
    let arenas = opt::narenas::read().unwrap_or(1).max(1);
    // This fails if the environment has chosen per-CPU arenas, which need no binding.
    let _ = b"thread.arena\0".name().write(index as u32 % arenas);
}

#[cfg(target_os = "linux")]
mod startup {
    use std::ffi::c_char;

    /// An entry of [`OPTIONS`]. A thread cache holds at most one slab's worth of blocks of a size,
    /// or eight blocks. The defaults, two slabs and 20 blocks, make every thread reserve far more.
    macro_rules! options {
        ($arenas:literal) => {
            (
                $arenas,
                concat!("narenas:", $arenas, ",lg_tcache_nslots_mul:0,tcache_nslots_small_min:8\0"),
            )
        };
    }

    /// jemalloc's options, by the maximum number of processors. They are constants because nothing
    /// may allocate before they are set. `_RJEM_MALLOC_CONF` overrides them.
    const OPTIONS: [(i32, &str); 9] = [
        options!(1),
        options!(2),
        options!(4),
        options!(8),
        options!(16),
        options!(32),
        options!(64),
        options!(128),
        options!(256),
    ];

    unsafe extern "C" {
        static mut _rjem_malloc_conf: *const c_char;
    }

    /// A constructor with a priority runs before jemalloc's, which has none.
    #[used]
    #[unsafe(link_section = ".init_array.00101")]
    static CONSTRUCTOR: extern "C" fn() = configure;

    extern "C" fn configure() {
        // SAFETY: all zeros is a valid CPU set, and the call writes at most the given size.
        let processors = unsafe {
            let mut set: libc::cpu_set_t = std::mem::zeroed();
            if libc::sched_getaffinity(0, size_of_val(&set), &raw mut set) != 0 {
                return;
            }
            libc::CPU_COUNT(&set)
        };
        if let Some((_, options)) = OPTIONS.iter().find(|(max, _)| processors <= *max) {
            // SAFETY: the process has one thread, and the string is static and ends with NUL.
            unsafe { _rjem_malloc_conf = options.as_ptr().cast() };
        }
    }
}
