use proptest::prelude::*;

use super::*;
use crate::base::Rng;

/// Fills a block with its owner's marker byte.
fn mark(block: NonNull<u8>, size: usize, with: u8) {
    // SAFETY: the block is ours and has that size.
    unsafe { block.write_bytes(with, size) }
}

fn is_marked(block: NonNull<u8>, size: usize, with: u8) -> bool {
    // SAFETY: as in `mark`, which has written it.
    unsafe { std::slice::from_raw_parts(block.as_ptr(), size) }.iter().all(|&byte| byte == with)
}

fn heap() -> Box<Heap> {
    Box::new(Heap::new())
}

fn open(heap: &Heap) -> usize {
    heap.slabs.iter().map(Slabs::open).sum()
}

#[test]
fn classes_hold_what_is_rounded_to_them() {
    for bytes in 1..=SMALL_MAX {
        let size = rounded(bytes);
        assert!((bytes..bytes + 8 + bytes / 32).contains(&size), "{bytes}: {size}");
        assert_eq!(size_of_class(class_of(size)), size);
        assert!(size <= allocated(bytes));
    }
    assert_eq!(class_of(SMALL_MAX), CLASSES - 1);
    assert_eq!(rounded(SMALL_MAX + 1), allocated(SMALL_MAX + 1));
}

#[derive(Clone, Debug)]
enum Op {
    Take(usize),
    /// Frees the allocated block at this index, on one of two threads.
    Give(prop::sample::Index, bool),
    Flush,
    /// Starts or ends a defragmentation pass.
    Drain(bool),
    /// Offers the allocated block at this index for relocation, which may be forced.
    Relocate(prop::sample::Index, bool),
}

fn op() -> impl Strategy<Value = Op> {
    // Few sizes, so that threads get each other's blocks.
    let size = prop::sample::select(vec![8usize, 24, 96, 256, 264, 512, 1024, 1056, 2048]);
    prop_oneof![
        6 => size.prop_map(Op::Take),
        5 => (any::<prop::sample::Index>(), any::<bool>()).prop_map(|(at, by)| Op::Give(at, by)),
        1 => Just(Op::Flush),
        1 => any::<bool>().prop_map(Op::Drain),
        3 => (any::<prop::sample::Index>(), any::<bool>()).prop_map(|(at, is_forced)| {
            Op::Relocate(at, is_forced)
        }),
    ]
}

proptest! {
    #[test]
    fn live_blocks_never_overlap(history in prop::collection::vec(op(), 0..2000)) {
        let heap = heap();
        let mut caches = [ThreadCache::new(&heap), ThreadCache::new(&heap)];
        let mut taken: Vec<(NonNull<u8>, usize, u8)> = Vec::new();
        for (number, op) in history.into_iter().enumerate() {
            match op {
                Op::Take(size) => {
                    let block = caches[0].take(size);
                    prop_assert_eq!(block.addr().get() % 8, 0);
                    mark(block, size, number as u8);
                    taken.push((block, size, number as u8));
                }
                Op::Give(at, by) if !taken.is_empty() => {
                    let (block, size, with) = taken.swap_remove(at.index(taken.len()));
                    prop_assert!(is_marked(block, size, with));
                    // SAFETY: one of the caches allocated the block with this size.
                    unsafe { caches[usize::from(by)].give(block, size) };
                }
                Op::Relocate(at, is_forced) if !taken.is_empty() => {
                    let at = at.index(taken.len());
                    let (block, size, _) = &mut taken[at];
                    // SAFETY: as above; the new address replaces the old one.
                    let moved = unsafe { heap.relocate(class_of(*size), *block, is_forced) };
                    *block = moved.unwrap_or(*block);
                }
                Op::Give(..) | Op::Relocate(..) => {}
                Op::Drain(true) => heap.start_draining(),
                Op::Drain(false) => heap.stop_draining(),
                Op::Flush => caches[0].put_all_back(),
            }
        }
        for (block, size, with) in taken {
            prop_assert!(is_marked(block, size, with));
            // SAFETY: as above.
            unsafe { caches[0].give(block, size) };
        }
        drop(caches);
        prop_assert_eq!((open(&heap), heap.idle.into_inner()), (0, 0), "all memory is given back");
    }
}

#[test]
fn threads_exchange_blocks() {
    let heap = heap();
    let (sender, receiver) = std::sync::mpsc::sync_channel::<(usize, usize, u8)>(100);
    std::thread::scope(|scope| {
        for seed in 0..2u8 {
            let heap = &heap;
            let sender = sender.clone();
            scope.spawn(move || {
                let mut cache = ThreadCache::new(heap);
                let mut rng = Rng::from_seed(u64::from(seed));
                for _ in 0..20_000 {
                    let size = rounded(1 + rng.below(300) as usize);
                    let block = cache.take(size);
                    mark(block, size, seed);
                    let sent = sender.send((block.as_ptr().expose_provenance(), size, seed));
                    sent.expect("the receiver is alive");
                }
            });
        }
        drop(sender);
        let mut cache = ThreadCache::new(&heap);
        for (address, size, seed) in receiver {
            let block = NonNull::new(std::ptr::with_exposed_provenance_mut(address)).unwrap();
            assert!(is_marked(block, size, seed));
            // SAFETY: the other thread allocated the block with this size and no longer uses it.
            unsafe { cache.give(block, size) };
        }
    });
    assert_eq!((open(&heap), heap.idle.into_inner()), (0, 0));
}

#[test]
fn idle_bytes_are_counted() {
    let heap = heap();
    let mut cache = ThreadCache::new(&heap);
    let blocks: Vec<_> = (0..1000).map(|_| cache.take(96)).collect();
    let full = heap.idle.load(Ordering::Relaxed);
    assert!(full < 681 * 96, "one slab at most is not used up: {full}");
    // SAFETY: the cache allocated the blocks with this size.
    blocks[..900].iter().for_each(|&block| unsafe { cache.give(block, 96) });
    cache.put_all_back();
    let slabs = open(&heap);
    assert!(slabs == 1, "empty slabs are given back: {slabs}");
    assert_eq!(heap.idle.load(Ordering::Relaxed), (slabs * 681 - 100) as u64 * 96);
    // SAFETY: as above.
    blocks[900..].iter().for_each(|&block| unsafe { cache.give(block, 96) });
}

#[test]
fn one_pass_packs_a_class_and_moves_only_the_sparsest_slabs() {
    let heap = heap();
    let size = 2048;
    let per_slab = 31;
    let mut cache = ThreadCache::new(&heap);
    let mut blocks: Vec<_> = (0..600 * per_slab).map(|_| cache.take(size)).collect();
    blocks.sort_unstable();
    // Every other slab keeps 30 blocks, and the rest keep one. The cache retains some freed ones.
    let is_kept = |at: usize| at % per_slab < if at / per_slab % 2 == 1 { 30 } else { 1 };
    let mut kept = Vec::new();
    for (at, block) in blocks.into_iter().enumerate() {
        // SAFETY: the cache allocated the block with this size.
        if is_kept(at) { kept.push(block) } else { unsafe { cache.give(block, size) } }
    }
    kept.iter().enumerate().for_each(|(at, &block)| mark(block, size, at as u8));
    let pass = |kept: &mut [NonNull<u8>], cache: &mut ThreadCache<'_>| {
        heap.start_draining();
        cache.flush_for_pass();
        let moves = kept.iter_mut().filter_map(|block| {
            // SAFETY: as above; the new address replaces the old one.
            unsafe { heap.relocate(class_of(size), *block, false) }.map(|moved| *block = moved)
        });
        let moves = moves.count();
        heap.stop_draining();
        moves
    };
    let moves = [(); 3].map(|()| pass(&mut kept, &mut cache));
    assert_eq!(moves, [299, 1, 0], "the cached blocks counted as used at first");
    assert_eq!((open(&heap), heap.reclaimable_bytes()), (0, 0));
    for (at, block) in kept.into_iter().enumerate() {
        assert!(is_marked(block, size, at as u8));
        // SAFETY: as above.
        unsafe { cache.give(block, size) };
    }
}

#[test]
fn a_block_of_a_draining_slab_is_not_cached() {
    let heap = heap();
    let size = 2048;
    let mut blocks = Vec::new();
    heap.take(class_of(size), 62, &mut blocks);
    blocks.sort_unstable();
    // SAFETY: the heap allocated the blocks in this class.
    unsafe { heap.give(class_of(size), &blocks[1..60]) };
    heap.start_draining();
    let mut cache = ThreadCache::new(&heap);
    // SAFETY: as above.
    [0, 60, 61].into_iter().for_each(|at| unsafe { cache.give(blocks[at], size) });
    assert_eq!((open(&heap), &cache.blocks[class_of(size)][..]), (1, &blocks[60..]));
}

#[test]
#[should_panic(expected = "given back once")]
fn a_block_given_back_twice_is_noticed() {
    // The panic leaves a slab allocated. A static keeps it reachable for LeakSanitizer.
    static HEAP: Heap = Heap::new();
    let heap = &HEAP;
    let mut blocks = Vec::new();
    heap.take(3, 2, &mut blocks);
    // SAFETY: this double free breaks the contract on purpose. It is harmless, because free blocks
    // are never accessed.
    unsafe { heap.give(3, &[blocks[0], blocks[0]]) };
}
