//! jemalloc's arenas: their number, the arena of each worker, and their reclaimable slabs.
//!
//! By default jemalloc creates up to four arenas per processor, so every thread of a node gets its
//! own, although most are idle. An arena costs about 140 KB, and its free memory serves no other
//! arena. One per processor is enough to keep the workers apart.
#![cfg_attr(target_os = "linux", expect(unsafe_code, reason = "jemalloc starts before `main`"))]

use std::sync::LazyLock;

use tikv_jemalloc_ctl::{Access, AsName, Error, Mib, opt};

/// One of jemalloc's size classes that it serves from slabs, with its statistics for all arenas.
struct Bin {
    regions_per_slab: usize,
    slab_bytes: usize,
    slabs: Mib<[usize; 6]>,
    regions: Mib<[usize; 6]>,
}

static BINS: LazyLock<Vec<Bin>> = LazyLock::new(|| {
    let count: u32 = b"arenas.nbins\0".name().read().unwrap_or(0);
    (0..count).filter_map(|index| Bin::look_up(index).ok()).collect()
});

impl Bin {
    fn look_up(index: u32) -> Result<Bin, Error> {
        let shape = |field| format!("arenas.bin.{index}.{field}\0");
        // 4096 stands for all arenas.
        let statistic = |field| format!("stats.arenas.4096.bins.{index}.{field}\0").name().mib();
        let regions_per_slab: u32 = shape("nregs").name().read()?;
        Ok(Bin {
            regions_per_slab: regions_per_slab.max(1) as usize,
            slab_bytes: shape("slab_size").name().read()?,
            slabs: statistic("curslabs")?,
            regions: statistic("curregs")?,
        })
    }
}

/// The bytes of the slabs that perfect packing would free, as of jemalloc's latest statistics. Each
/// arena keeps one partly used slab of each size whatever is moved, which makes about a megabyte.
pub(super) fn reclaimable_bytes() -> u64 {
    let arenas = opt::narenas::read().unwrap_or(1).max(1) as usize;
    let of_bin = |bin: &Bin| {
        let [slabs, regions]: [usize; 2] =
            [bin.slabs, bin.regions].map(|it| it.read().unwrap_or(0));
        let needed = regions.div_ceil(bin.regions_per_slab) + arenas - 1;
        (slabs.saturating_sub(needed) * bin.slab_bytes) as u64
    };
    BINS.iter().map(of_bin).sum()
}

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
