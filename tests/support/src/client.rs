//! A minimal blocking RESP client. [`crate::ClusterClient`] follows redirects.

use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection};

use crate::{Value, tls};

/// The I/O timeout. It is long enough that only a hung server reaches it.
const REPLY_LIMIT: Duration = Duration::from_secs(120);

pub struct Client {
    stream: BufReader<Transport>,
}

/// A socket, with or without TLS.
struct Transport {
    socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Read for Transport {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            // The end of another test's child process can interrupt a read that has a timeout.
            match self.read_once(into) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

impl Transport {
    fn read_once(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(into) };
        while tls.wants_read() && tls.read_tls(&mut self.socket)? > 0 {
            tls.process_new_packets().map_err(io::Error::other)?;
        }
        match tls.reader().read(into) {
            // A killed server sends no close_notify.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
            result => result,
        }
    }
}

impl Write for Transport {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.write(bytes) };
        let count = tls.writer().write(bytes)?;
        self.flush().map(|()| count)
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            match tls.write_tls(&mut self.socket) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Client {
    /// # Panics
    /// If no server listens on that loopback port.
    #[must_use]
    #[track_caller]
    pub fn connect(port: u16) -> Client {
        Client::try_connect(port).unwrap_or_else(|error| panic!("connecting to {port}: {error}"))
    }

    /// # Errors
    /// If the connection fails.
    pub fn try_connect(port: u16) -> io::Result<Client> {
        Client::try_connect_to(([127, 0, 0, 1], port).into())
    }

    /// Connects with TLS if the port is a test server's TLS port.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn try_connect_to(address: SocketAddr) -> io::Result<Client> {
        static CONFIG: LazyLock<Arc<ClientConfig>> =
            LazyLock::new(|| tls::client_config(rustls::ALL_VERSIONS));
        let config = tls::is_registered(address.port()).then(|| Arc::clone(&CONFIG));
        Client::try_connect_with(address, config)
    }

    /// Connects with this TLS configuration, or in plain text. The server's name is `localhost`.
    ///
    /// # Errors
    /// If the connection or the handshake fails.
    pub fn try_connect_with(
        address: SocketAddr,
        config: Option<Arc<ClientConfig>>,
    ) -> io::Result<Client> {
        let mut stream = TcpStream::connect_timeout(&address, REPLY_LIMIT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_LIMIT))?;
        stream.set_write_timeout(Some(REPLY_LIMIT))?;
        let tls = config.map(|config| tls::handshake(&mut stream, config)).transpose()?;
        Ok(Client { stream: BufReader::new(Transport { socket: stream, tls: tls.map(Box::new) }) })
    }

    /// Sends the messages that the TLS connection has queued.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn flush(&mut self) -> io::Result<()> {
        self.stream.get_mut().flush()
    }

    /// The TLS connection, if there is one.
    pub fn tls(&mut self) -> Option<&mut ClientConnection> {
        self.stream.get_mut().tls.as_deref_mut()
    }

    /// Sends a command, returns its reply.
    ///
    /// # Panics
    /// If the connection breaks or no reply comes within two minutes.
    #[track_caller]
    pub fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Value {
        match self.try_call(args) {
            Ok(reply) => reply,
            Err(error) => {
                let shown: Vec<String> =
                    args.iter().take(20).map(|arg| show(arg.as_ref())).collect();
                panic!("no reply to {}: {error}", shown.join(" "))
            }
        }
    }

    /// [`Client::call`] with the arguments of one line.
    #[track_caller]
    pub fn run(&mut self, line: &str) -> Value {
        self.call(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Runs lines of the form `command => a part of the reply`. A line without a command reads the
    /// next message.
    ///
    /// # Panics
    /// If a reply lacks that part.
    #[track_caller]
    pub fn check(&mut self, script: &str) {
        for line in script.lines() {
            let (command, expected) = line.split_once("=> ").expect("a command and a reply");
            let reply = match command.trim() {
                "" => self.read().expect("a message"),
                command => self.run(command),
            };
            assert!(reply.to_string().contains(expected), "{}, but got {reply}", line.trim());
        }
    }

    /// # Errors
    /// If the connection breaks, is garbled or silent for two minutes.
    pub fn try_call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> io::Result<Value> {
        self.send(&encode(args))?;
        self.read()
    }

    /// # Errors
    /// If the connection is broken, or full for two minutes.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    /// # Errors
    /// As [`Client::try_call`].
    pub fn read(&mut self) -> io::Result<Value> {
        Value::read(&mut self.stream)
    }

    /// Reads until the server closes the connection.
    ///
    /// # Errors
    /// `WouldBlock` when it does not close within the read limit.
    pub fn read_to_close(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        match self.stream.read_to_end(&mut bytes) {
            Ok(_) => Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(bytes),
            Err(error) => Err(error),
        }
    }

    /// Sets the read timeout.
    ///
    /// # Panics
    /// If `limit` is zero.
    pub fn set_read_limit(&mut self, limit: Duration) {
        self.stream.get_ref().socket.set_read_timeout(Some(limit)).expect("a limit above zero");
    }

    /// Shuts down the sending side; replies can still be read.
    ///
    /// # Errors
    /// If the socket rejects the shutdown.
    pub fn close_write(&mut self) -> io::Result<()> {
        self.stream.get_ref().socket.shutdown(std::net::Shutdown::Write)
    }

    /// Discards incoming bytes. Returns true if the server closes the connection, false on a
    /// timeout.
    pub fn is_closed_after_draining(&mut self) -> bool {
        let mut chunk = [0; 65_536];
        loop {
            match self.stream.read(&mut chunk) {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) => return error.kind() == io::ErrorKind::ConnectionReset,
            }
        }
    }
}

/// The beginning of an argument, for a message.
fn show(arg: &[u8]) -> String {
    arg[..arg.len().min(200)].escape_ascii().to_string()
}

/// A command as an array of bulk strings.
#[must_use]
pub fn encode<A: AsRef<[u8]>>(args: &[A]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        let arg = arg.as_ref();
        out.extend(format!("${}\r\n", arg.len()).bytes());
        out.extend(arg);
        out.extend(b"\r\n");
    }
    out
}
