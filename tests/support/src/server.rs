//! A server as a process: the one under test, or the reference it is compared with.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::TempDir;

use crate::leaks::{Held, LeakCheck};
use crate::network::Machine;
use crate::ports::{self, free_port};
use crate::process::{is_frozen, program_exists, signal};
use crate::{Client, eventually, outcome, skip, tier, tls, tools, until};

const START_LIMIT: Duration = Duration::from_secs(120);
const STOP_LIMIT: Duration = Duration::from_secs(120);
const PAUSE_LIMIT: Duration = Duration::from_secs(120);
/// How much of a log is printed when a test fails.
const LOG_TAIL_LINES: usize = 100;

/// Which program a server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Redpoll,
    /// The reference server, see [`start_oracle`].
    Redis,
    /// Redis 8.8. A test must check [`Kind::is_installed`] first.
    Redis88,
    /// Valkey 9.1. A test must check [`Kind::is_installed`] first.
    Valkey91,
}

impl Kind {
    /// Whether servers of this kind can be started. If not, this reports a [`skip`] of the running
    /// test. Redis 8.8 and Valkey 9.1 are only for the second tier, and only where `micromamba` is
    /// available.
    #[must_use]
    pub fn is_installed(self) -> bool {
        let name = match self {
            Kind::Redpoll => return true,
            _ if tools::is_turned_off("REDPOLL_ORACLE") => return false,
            Kind::Redis => return true,
            Kind::Redis88 => "Redis 8.8",
            Kind::Valkey91 => "Valkey 9.1",
        };
        if tier::defers(name) || tools::is_turned_off("REDPOLL_NEWER_SERVERS") {
            return false;
        }
        let is_installed = Path::new(&self.program("server")).exists();
        if !is_installed {
            skip(format_args!("{name} is not installed"));
        }
        is_installed
    }

    /// The path of one of this product's programs: `server`, `cli`, `check-rdb` and so on.
    ///
    /// # Panics
    /// For [`Kind::Redpoll`], which has a single program.
    #[must_use]
    pub fn program(self, suffix: &str) -> String {
        let (package, product) = match self {
            Kind::Redpoll => panic!("redpoll has a single program"),
            Kind::Redis => return reference(suffix),
            Kind::Redis88 => ("redis-server-8.8.0", "redis"),
            Kind::Valkey91 => ("valkey-server-9.1.0", "valkey"),
        };
        format!("{}/{package}/bin/{product}-{suffix}", tools::directory().display())
    }
}

/// A running server on a loopback port, with its own directory. It is stopped when dropped.
///
/// A redpoll node that still runs then must come back to rest: see [`TestServer::leave_held`].
///
/// If the test fails, its log is printed.
pub struct TestServer {
    kind: Kind,
    /// A command prefix that runs the server.
    wrapper: Vec<String>,
    /// The program and its first arguments.
    command: Vec<String>,
    ip: Ipv4Addr,
    port: u16,
    /// Whether TLS was enabled when the server was created.
    is_tls: bool,
    directives: Vec<String>,
    directory: TempDir,
    child: Option<Child>,
    leak_check: Option<LeakCheck>,
    left_held: Mutex<Vec<Held>>,
}

impl TestServer {
    /// Starts redpoll with these further directives (`["--maxmemory", "1mb"]`).
    ///
    /// # Panics
    /// If it does not answer PING within two minutes.
    #[must_use]
    #[track_caller]
    pub fn start(directives: &[&str]) -> TestServer {
        TestServer::start_kind(Kind::Redpoll, directives)
    }

    /// [`TestServer::start`] for any kind of server.
    ///
    /// # Panics
    /// As [`TestServer::start`].
    #[must_use]
    #[track_caller]
    pub fn start_kind(kind: Kind, directives: &[&str]) -> TestServer {
        TestServer::start_wrapped(kind, &[], directives)
    }

    /// [`TestServer::start`] with another redpoll binary.
    ///
    /// # Panics
    /// As [`TestServer::start`].
    #[must_use]
    #[track_caller]
    pub fn start_program(program: &str, directives: &[&str]) -> TestServer {
        let mut server = TestServer::make(Kind::Redpoll, &[], directives);
        server.set_program(program);
        server.launch_with_retry(TestServer::pick_port);
        server
    }

    /// Starts redpoll through `wrapper`, a command that executes its arguments:
    /// `["sh", "-c", "ulimit -f 100; exec \"$@\"", "sh"]`.
    ///
    /// # Panics
    /// As [`TestServer::start`].
    #[must_use]
    #[track_caller]
    pub fn start_under(wrapper: &[&str], directives: &[&str]) -> TestServer {
        TestServer::start_wrapped(Kind::Redpoll, wrapper, directives)
    }

    /// [`TestServer::start_kind`] on a simulated host.
    ///
    /// # Panics
    /// As [`TestServer::start`].
    #[must_use]
    #[track_caller]
    pub fn start_on(machine: &Machine, kind: Kind, directives: &[&str]) -> TestServer {
        let mut server = TestServer::make(kind, &[], directives);
        server.set_machine(machine);
        server.restart();
        server
    }

    /// Creates a server without starting it, so that its directory can be filled before
    /// [`TestServer::restart`].
    ///
    /// # Panics
    /// If no temporary directory can be created.
    #[must_use]
    #[track_caller]
    pub fn stopped(kind: Kind, directives: &[&str]) -> TestServer {
        TestServer::make(kind, &[], directives)
    }

    #[track_caller]
    fn start_wrapped(kind: Kind, wrapper: &[&str], directives: &[&str]) -> TestServer {
        let mut server = TestServer::make(kind, wrapper, directives);
        server.launch_with_retry(TestServer::pick_port);
        server
    }

    fn pick_port(&mut self) {
        self.port = if self.is_tls { tls::free_port() } else { free_port() };
    }

    /// Starts the server. If it cannot bind a port, this calls `prepare` and tries once more.
    #[track_caller]
    fn launch_with_retry(&mut self, prepare: impl FnOnce(&mut TestServer)) {
        let mut launched = self.launch();
        if matches!(launched, Err(Failure::PortTaken)) {
            outcome::retry(format_args!("a server could not bind port {}", self.port));
            prepare(self);
            launched = self.launch();
        }
        match launched {
            Ok(()) => {}
            Err(Failure::PortTaken) => panic!("a server could not bind port {}", self.port),
            Err(Failure::Other(what)) => panic!("{what}"),
        }
    }

    #[track_caller]
    fn make(kind: Kind, wrapper: &[&str], directives: &[&str]) -> TestServer {
        let directory = tempfile::Builder::new().prefix("redpoll-test-").tempdir();
        TestServer {
            kind,
            wrapper: wrapper.iter().map(ToString::to_string).collect(),
            command: command_of(kind),
            ip: Ipv4Addr::LOCALHOST,
            port: if tls::is_enabled() { tls::free_port() } else { free_port() },
            is_tls: tls::is_enabled(),
            directives: directives.iter().map(ToString::to_string).collect(),
            directory: directory.expect("a temporary directory"),
            child: None,
            leak_check: None,
            left_held: Mutex::default(),
        }
    }

    /// The value that the server is started with for an option, such as `--maxmemory`.
    #[must_use]
    pub fn directive(&self, name: &str) -> Option<&str> {
        self.directives.iter().skip_while(|it| *it != name).nth(1).map(String::as_str)
    }

    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The server's working directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A new connection.
    ///
    /// # Panics
    /// If the server does not accept it.
    #[must_use]
    #[track_caller]
    pub fn client(&self) -> Client {
        let client = self.try_client();
        client.unwrap_or_else(|error| panic!("connecting to {}: {error}", self.address()))
    }

    /// # Errors
    /// If the connection fails.
    pub fn try_client(&self) -> io::Result<Client> {
        Client::try_connect_to(self.address())
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        (self.ip, self.port).into()
    }

    /// The ID of a cluster node.
    #[must_use]
    #[track_caller]
    pub fn id(&self) -> String {
        self.client().run("CLUSTER MYID").text()
    }

    /// The server's log so far.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    /// Resident memory in bytes.
    ///
    /// # Panics
    /// If the process is gone.
    #[must_use]
    #[track_caller]
    pub fn resident_bytes(&self) -> u64 {
        self.status_bytes("VmRSS:")
    }

    /// The highest [`TestServer::resident_bytes`] since the process started.
    #[must_use]
    #[track_caller]
    pub fn peak_resident_bytes(&self) -> u64 {
        self.status_bytes("VmHWM:")
    }

    #[track_caller]
    fn status_bytes(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()));
        let status = status.expect("the server is running");
        let line = status.lines().find(|line| line.starts_with(field));
        let kilobytes = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
        kilobytes.expect("a size in kB") * 1024
    }

    /// Declares that the test leaves resources of these kinds in use on purpose. Otherwise the test
    /// fails if the node still holds any when it is dropped.
    pub fn leave_held(&self, kinds: &[Held]) {
        self.left_held.lock().extend(kinds);
    }

    /// Whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        let ended = |child: &mut Child| matches!(child.try_wait(), Ok(Some(_)));
        self.child.as_mut().is_none_or(ended)
    }

    /// Kills the server with SIGKILL, as a crash would.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("our own child");
            child.wait().expect("our own child");
        }
    }

    /// Sends SIGTERM and waits for the server to exit.
    ///
    /// # Panics
    /// If it takes longer than two minutes.
    pub fn stop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        if matches!(child.try_wait(), Ok(Some(_))) {
            return; // the PID may belong to another process by now
        }
        signal("TERM", child.id());
        // The process may be paused.
        signal("CONT", child.id());
        if !until(STOP_LIMIT, || matches!(child.try_wait(), Ok(Some(_)))) {
            let killed = child.kill().and_then(|()| child.wait().map(drop));
            assert!(std::thread::panicking() || killed.is_err(), "the server ignored SIGTERM");
        }
    }

    /// Sends it a signal such as `TERM`.
    pub fn signal(&self, name: &str) {
        signal(name, self.pid());
    }

    /// Pauses the process with SIGSTOP, as an overloaded machine would. Returns when all its
    /// threads are stopped.
    ///
    /// # Panics
    /// If one still runs after two minutes.
    pub fn pause(&self) {
        signal("STOP", self.pid());
        assert!(until(PAUSE_LIMIT, || is_frozen(self.pid())), "SIGSTOP does not stop it");
    }

    pub fn resume(&self) {
        signal("CONT", self.pid());
    }

    /// Starts the server again with the same port, directory and directives.
    ///
    /// # Panics
    /// If it still runs, or does not answer within two minutes.
    #[track_caller]
    pub fn restart(&mut self) {
        assert!(self.child.is_none(), "stop() or kill() first");
        self.launch_with_retry(|server| {
            eventually("the server's ports are free", || ports::is_unused(server.port));
        });
    }

    /// Replaces the port that it is started with from now on.
    pub fn set_port(&mut self, port: u16) {
        self.port = port;
    }

    /// Replaces the simulated host that it is started on from now on.
    ///
    /// # Panics
    /// Never: a host has an IPv4 address.
    pub fn set_machine(&mut self, machine: &Machine) {
        self.ip = machine.ip().parse().expect("an address");
        self.wrapper = machine.enter();
    }

    /// Replaces the redpoll binary that it is started with from now on.
    pub fn set_program(&mut self, program: &str) {
        self.command = vec![program.to_owned(), "server".to_owned()];
    }

    /// Replaces the directives that it is started with from now on.
    pub fn set_directives(&mut self, directives: &[&str]) {
        self.directives = directives.iter().map(ToString::to_string).collect();
    }

    /// # Panics
    /// If the server is gone.
    #[must_use]
    #[track_caller]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the server is running").id()
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("server.log")
    }

    fn launch(&mut self) -> Result<(), Failure> {
        let mut args = self.wrapper.iter().chain(&self.command);
        let mut command = Command::new(args.next().expect("a program"));
        command.env("REDPOLL_GATHER_ON_DEMAND", "yes");
        let log = File::options().create(true).append(true).open(self.log_path());
        let log = log.expect("a log file");
        command.args(args);
        command.args(tls::port_directives(self.port, self.is_tls));
        command.args(["--bind", &self.ip.to_string(), "--save", ""]);
        if !self.ip.is_loopback() {
            command.args(["--protected-mode", "no"]);
        }
        command.arg("--dir").arg(self.directory.path()).args(&self.directives);
        self.leak_check = LeakCheck::attach(&mut command, &self.command[0]);
        command.stdout(log.try_clone().expect("a log file")).stderr(log);
        let logged_before = self.log().len();
        let child = command.spawn();
        self.child = Some(child.unwrap_or_else(|error| panic!("starting {command:?}: {error}")));
        let answers = |server: &TestServer| {
            let client = server.try_client();
            client
                .and_then(|mut client| client.try_call(&["PING"]))
                .is_ok_and(|reply| reply.to_string() == "+PONG" || reply.is_error_of("NOAUTH"))
        };
        let mut ended = false;
        let mut is_up = false;
        until(START_LIMIT, || {
            is_up = answers(self);
            ended = self.has_exited();
            ended || is_up
        });
        if is_up && !ended {
            return Ok(());
        }
        let log = self.log();
        let output_text = log.get(logged_before..).unwrap_or_default();
        if ended && output_text.contains("ddress already in use") {
            self.child = None;
            return Err(Failure::PortTaken);
        }
        Err(Failure::Other(format!("does not answer PING: {command:?}")))
    }
}

/// Why a server did not start.
enum Failure {
    /// Its port or its cluster bus port is in use.
    PortTaken,
    Other(String),
}

impl Drop for TestServer {
    fn drop(&mut self) {
        let accepted = self.left_held.get_mut();
        let running = self.leak_check.take().zip(self.child.as_ref());
        let rest = running.map_or(Ok(()), |(check, child)| check.finish(child.id(), accepted));
        self.stop();
        if std::thread::panicking() || rest.is_err() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
            eprintln!("--- log of {:?} on port {}\n{}", self.kind, self.port, tail.join("\n"));
        }
        rest.unwrap_or_else(|leaks| panic!("port {}: {leaks}", self.port));
    }
}

/// Runs a command on a new connection.
///
/// # Panics
/// If the reply is not OK.
#[track_caller]
pub fn expect_ok(server: &TestServer, command: &str) {
    let reply = server.client().run(command);
    assert!(reply.is_ok(), "{command}: {reply}");
}

/// Is the reference Debian's redis-server 7.0?
#[must_use]
pub fn is_usual_reference() -> bool {
    std::env::var_os("REDPOLL_REFERENCE").is_none()
}

/// The reference's program with this suffix, such as `server` or `check-rdb`.
///
/// # Panics
/// If `REDPOLL_REFERENCE` is not a path that ends in `-server`.
#[must_use]
pub fn reference(suffix: &str) -> String {
    let named = std::env::var("REDPOLL_REFERENCE").unwrap_or_else(|_| "redis-server".into());
    let stem = named.strip_suffix("server").expect("REDPOLL_REFERENCE ends in server");
    format!("{stem}{suffix}")
}

/// Starts the reference server, Debian's redis-server 7.0 unless `REDPOLL_REFERENCE` names another.
///
/// `None` only if the variable `REDPOLL_ORACLE` is `none`, which skips the running test.
///
/// # Panics
/// If it is not installed.
#[must_use]
#[track_caller]
pub fn start_oracle(directives: &[&str]) -> Option<TestServer> {
    if !Kind::Redis.is_installed() {
        return None;
    }
    let hint = "redis-server is missing: run scripts/test, or set REDPOLL_ORACLE=none";
    assert!(program_exists(&reference("server")), "{hint}");
    Some(TestServer::start_kind(Kind::Redis, directives))
}

pub(crate) fn command_of(kind: Kind) -> Vec<String> {
    if kind != Kind::Redpoll {
        return vec![kind.program("server")];
    }
    if let Ok(command) = std::env::var("REDPOLL_BIN") {
        return command.split_whitespace().map(String::from).collect();
    }
    vec![built_binary(), "server".into()]
}

/// The path of the binary that cargo has built for the running test.
pub(crate) fn built_binary() -> String {
    profile_directory().join("redpoll").to_string_lossy().into_owned()
}

/// `target/<profile>`, derived from the test binary's directory
/// `target/<profile>/build/<package>/<hash>/out`.
pub(crate) fn profile_directory() -> PathBuf {
    let test = std::env::current_exe().expect("the path of this test");
    test.ancestors().nth(5).expect("cargo's directories").to_owned()
}
