//! Waiting until servers have handled all input, without requests on a scenario's connections.

use crate::Client;

/// Connections to every worker of a server.
pub struct Barrier(Vec<Client>);

impl Barrier {
    pub fn new(port: u16) -> Barrier {
        let mut clients = vec![Client::connect(port)];
        let info = clients[0].run("INFO server").text();
        let workers = info.lines().find_map(|line| line.strip_prefix("worker_threads:"));
        let workers: usize = workers.map_or(1, |count| count.parse().expect("a number"));
        // A connection goes to the worker with the fewest, and a closed one may still count.
        clients.resize_with(if workers == 1 { 1 } else { 2 * workers }, || Client::connect(port));
        Barrier(clients)
    }

    /// Waits until the server has handled all input so far. A worker needs one turn to run a
    /// request, one to read the mail that this causes, and one to write.
    fn wait(&mut self) {
        for _ in 0..3 {
            for client in &mut self.0 {
                // MONITOR does not show an unknown command.
                client.send(b"BARRIER\r\n").expect("the server reads");
            }
            for client in &mut self.0 {
                client.read().expect("a reply");
            }
        }
    }
}

/// Waits until all input has passed from the clients' node to the primary, and its effects back.
pub fn settle(barriers: &mut [Barrier]) {
    barriers.iter_mut().skip(1).for_each(Barrier::wait);
    barriers.iter_mut().for_each(Barrier::wait);
}
