//! The addresses of the names that a poll asks.
//!
//! A lookup may take longer than a poll can wait, for example while the first name server is down.
//! It then continues in the background, and each poll uses the latest answer.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};

use super::peers::Peers;

/// The timeout of a lookup. The C library gives up earlier.
const LOOKUP_LIMIT: Duration = Duration::from_secs(300);

/// A host and a port.
type Name = (String, u16);

#[derive(Default)]
struct Lookup {
    answer: Option<Result<Vec<SocketAddr>, String>>,
    is_running: bool,
}

#[derive(Default)]
pub(super) struct Seeds(BTreeMap<Name, Rc<RefCell<Lookup>>>);

impl Seeds {
    /// Looks all names up at once, and waits for at most `limit`. Returns their addresses, and a
    /// text for each name that has none.
    pub async fn resolve(
        &mut self,
        peers: &Rc<Peers>,
        names: BTreeSet<Name>,
        limit: Duration,
    ) -> (BTreeSet<SocketAddr>, Vec<String>) {
        self.0.retain(|name, _| names.contains(name));
        let mut tasks = Vec::new();
        for name in names {
            let lookup = self.0.entry(name.clone()).or_default();
            if !std::mem::replace(&mut lookup.borrow_mut().is_running, true) {
                tasks.push(spawn_local(look_up(Rc::clone(peers), name, Rc::clone(lookup))));
            }
        }
        let deadline = Instant::now() + limit;
        for task in tasks {
            drop(timeout_at(deadline, task).await);
        }
        let mut all = BTreeSet::new();
        let mut unresolved = Vec::new();
        for ((host, _), lookup) in &self.0 {
            match &lookup.borrow().answer {
                Some(Ok(addresses)) => all.extend(addresses),
                Some(Err(error)) => unresolved.push(format!("{host}: {error}")),
                None => unresolved.push(format!("{host}: the name server has not answered yet")),
            }
        }
        (all, unresolved)
    }
}

async fn look_up(peers: Rc<Peers>, (host, port): Name, lookup: Rc<RefCell<Lookup>>) {
    let answer = peers.resolve(&host, port, LOOKUP_LIMIT).await.map_err(|it| it.to_string());
    *lookup.borrow_mut() = Lookup { answer: Some(answer), is_running: false };
}
