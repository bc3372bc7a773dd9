//! Concurrent work in the tools.

/// Maps each item on a thread of its own. The calling thread maps the items for which the system
/// refuses a thread: the console runs this inside a server, which must survive that.
pub(super) fn map_concurrently<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let work = &work;
    std::thread::scope(|scope| {
        let spawn = |item| std::thread::Builder::new().spawn_scoped(scope, move || work(item));
        let threads: Vec<_> = items.iter().map(spawn).collect();
        let results = threads.into_iter().zip(items).map(|(thread, item)| {
            thread.map_or_else(|_| work(item), |thread| thread.join().expect("no panic"))
        });
        results.collect()
    })
}
