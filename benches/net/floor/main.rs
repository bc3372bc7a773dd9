//! `floor epoll|io-uring PORT`: a server that only counts requests and sends fixed replies. It
//! measures the kernel's cost per request, a lower bound for any server that makes the same system
//! calls.

mod epoll;
mod replies;
mod uring;

use std::net::TcpListener;

/// The connection limit; further connections are closed at once.
const CONNECTIONS_MAX: usize = 4096;

fn main() -> std::io::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let (Some(how), Some(Ok(port))) = (words.first(), words.get(1).map(|port| port.parse::<u16>()))
    else {
        eprintln!("usage: floor epoll|io-uring PORT");
        std::process::exit(2);
    };
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    match how.as_str() {
        "epoll" => epoll::serve(listener),
        "io-uring" => uring::serve(&listener),
        other => {
            eprintln!("{other:?} is neither epoll nor io-uring");
            std::process::exit(2);
        }
    }
}
