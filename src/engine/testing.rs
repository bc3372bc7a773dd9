//! An in-process test harness with workers and sessions but no sockets, for tests of commands and
//! of the engine.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use super::{Clock, Progress, Session, Worker, unix_time};
use crate::base::{ClockOffset, KeyHasher, Millis, ReplId, Rng};
use crate::cluster::ClusterView;
use crate::commands::Table;
use crate::commands::gateway::peer::Login;
use crate::config::Settings;
use crate::keyspace::Keyspace;
use crate::replication::Logging;
use crate::resp::client::{ReplyDecoder, encode_command};
use crate::resp::{OutputQueue, Value};
use crate::state::clients::client::Origin;
use crate::state::clients::client::Peer;
use crate::state::{
    Client, ClientFlags, ClientShared, Control, ControlQueue, Identity, Lane, Mail, Server, Stats,
};

/// The usual number of workers.
const THREADS: usize = 4;

/// A server without sockets, and one connection to it with its own worker.
///
/// Its clock is frozen at the time of creation. Only [`Local::advance_clock`] advances it.
pub struct Local {
    pub server: Arc<Server>,
    /// The queue of requests to the control plane.
    pub control_requests: Arc<ControlQueue>,
    pub(super) worker: Worker,
    pub(super) session: Session,
    /// Unix time.
    time: Duration,
}

impl Local {
    /// A standalone server with these settings.
    #[must_use]
    pub fn with_settings(settings: Settings) -> Local {
        Local::with_table(settings, Table::get())
    }

    /// A standalone server with this command table.
    #[must_use]
    pub fn with_table(settings: Settings, table: &'static Table) -> Local {
        Local::with_workers(settings, table, THREADS)
    }

    /// A standalone server with this command table and this number of workers.
    #[must_use]
    pub fn with_workers(settings: Settings, table: &'static Table, workers: usize) -> Local {
        Local::start(settings, table, workers, None)
    }

    /// A cluster node without a bus, which routes by this view.
    #[must_use]
    pub fn in_cluster(settings: Settings, table: &'static Table, view: ClusterView) -> Local {
        Local::start(settings, table, THREADS, Some(view))
    }

    fn start(
        settings: Settings,
        table: &'static Table,
        workers: usize,
        view: Option<ClusterView>,
    ) -> Local {
        let mut rng = Rng::from_seed(1);
        let identity = Identity {
            run_id: ReplId::random(&mut rng),
            started: Millis(1),
            pid: 1,
            executable: "redpoll".to_owned(),
            os: "Linux".to_owned(),
            config_file: None,
            worker_threads: workers,
            is_sentinel: false,
        };
        let databases = settings.stored_databases();
        let hasher = KeyHasher::seeded(&mut rng);
        let keyspace = Keyspace::new(databases, hasher, Lane::count(workers));
        let stats = Stats::new(Lane::counted(workers), table.all().len());
        let control = Control::default();
        let queue = Arc::clone(&control.requests);
        let server = Arc::new(Server::new(
            identity,
            settings,
            keyspace,
            stats,
            control,
            view,
            &table.catalog,
        ));
        Local::connect(server, table, queue, 0, unix_time())
    }

    /// Opens another connection to the same server on worker `index`. Each worker must be used by
    /// one thread only. The connection shares the first one's control request queue. Its clock
    /// starts at the first one's time and is advanced separately.
    #[must_use]
    pub fn another(&self, index: usize) -> Local {
        let queue = Arc::clone(&self.control_requests);
        Local::connect(Arc::clone(&self.server), self.worker.table, queue, index, self.time)
    }

    fn connect(
        server: Arc<Server>,
        table: &'static Table,
        queue: Arc<ControlQueue>,
        index: usize,
        time: Duration,
    ) -> Local {
        let origin = Origin {
            peer: "127.0.0.1:1".to_owned(),
            local: "127.0.0.1:2".to_owned(),
            fd: 0,
            worker: index,
            ..Origin::here()
        };
        let shared = Arc::new(ClientShared::new(server.clients.next_id(), origin, Millis(1)));
        server.clients.insert(Arc::clone(&shared));
        let mut client = Client::new(shared, true);
        client.log_out(server.acl.users().default_user());
        let mut worker = Worker::new(index, Arc::clone(&server), Rng::from_seed(index as u64 + 1));
        worker.clock = Clock::frozen(time, ClockOffset::default());
        worker.table = table;
        Local { server, control_requests: queue, worker, session: Session::new(client), time }
    }

    /// Lets time pass for this connection.
    pub fn advance_clock(&mut self, time: Millis) {
        self.time += Duration::from_millis(time.0);
        self.worker.clock = Clock::frozen(self.time, self.worker.clock.offset());
    }

    /// Sets this connection's system clock back. No time passes.
    pub fn set_clock_back(&mut self, step: Millis) {
        self.time -= step.to_duration();
        let offset = ClockOffset(self.worker.clock.offset().0 + step.0 as i64);
        self.worker.clock = Clock::frozen(self.time, offset);
    }

    /// Switches this connection to the real clock.
    pub fn use_real_clock(&mut self) {
        self.worker.clock = Clock::new();
    }

    /// Treats the client as a node that has proved `cluster-secret`.
    pub fn prove_secret(&mut self) {
        self.session.client.peer = Some(Box::new(Peer::Proved));
    }

    /// Makes the client a link of another node's gateway.
    ///
    /// # Panics
    /// If the default user is disabled.
    pub fn become_link(&mut self) {
        let login =
            Login { user: b"default", address: b"10.0.0.1:1", id: 1 << 32, has_password: true };
        let now = self.worker.clock.monotonic_now();
        login.apply(&self.server, &mut self.session.client, now).expect("the default user");
        self.session.out().serve_gateway();
    }

    /// Runs one command and returns its reply.
    ///
    /// # Panics
    /// If there is no reply, or more than one.
    pub fn run<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Value {
        let replies = self.feed(&encode_command(args));
        let [reply] = <[Value; 1]>::try_from(replies).expect("one command has one reply");
        reply
    }

    /// Runs a script of `command => reply` lines and compares the replies. Arguments are split at
    /// whitespace, and `''` is the empty argument. Replies are formatted by [`show`].
    ///
    /// # Panics
    /// If a reply differs.
    pub fn check(&mut self, script: &str) {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (command, expected) = line.split_once(" => ").expect("command => reply");
            let args: Vec<&str> = command.split_whitespace().collect();
            let args: Vec<&str> =
                args.into_iter().map(|arg| if arg == "''" { "" } else { arg }).collect();
            assert_eq!(show(&self.run(&args)), expected, "{command}");
        }
    }

    /// What a script of commands puts into the replication log; see [`Local::log`].
    ///
    /// # Panics
    /// If a command fails, or the log is malformed.
    #[must_use]
    pub fn logged(script: &str) -> Vec<String> {
        let mut local = Local::default();
        local.server.log.set_logging(Logging::On);
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let reply = local.run(&line.split_whitespace().collect::<Vec<_>>());
            assert!(reply.error().is_none(), "{line}: {reply:?}");
        }
        local.log()
    }

    /// The commands in the replication log, one per line. The TIME argument of XCLAIM appears as
    /// `T`.
    ///
    /// # Panics
    /// If the log is malformed.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        let bytes = self.server.log.read(0, usize::MAX).expect("all is kept").concat();
        let mut decoder = ReplyDecoder::new();
        let mut bytes = BytesMut::from(bytes.as_slice());
        let mut lines = Vec::new();
        while let Some(command) = decoder.decode(&mut bytes).expect("a well-formed log") {
            let args = command.items().expect("commands are arrays").iter();
            let text = |arg: &Value| arg.text().map(|text| String::from_utf8_lossy(text).into());
            let mut args: Vec<String> =
                args.map(|arg| text(arg).expect("arguments are strings")).collect();
            if let Some(time) = args.iter().position(|arg| arg == "TIME") {
                "T".clone_into(&mut args[time + 1]);
            }
            lines.push(args.join(" "));
        }
        lines
    }

    /// Feeds raw bytes and returns the resulting replies.
    ///
    /// # Panics
    /// If the output is not a sequence of replies.
    pub fn feed(&mut self, bytes: &[u8]) -> Vec<Value> {
        self.session.parser().feed(bytes);
        self.resume()
    }

    /// Delivers a message as another thread would, and returns the replies that follow.
    pub fn deliver(&mut self, mail: Mail) -> Vec<Value> {
        self.session.deliver(mail);
        self.resume()
    }

    /// Delivers pending mailbox messages, runs what can run now and returns the replies.
    pub fn collect(&mut self) -> Vec<Value> {
        let mut mail = VecDeque::new();
        self.session.client.shared.collect(std::task::Waker::noop(), &mut mail);
        for mail in mail {
            self.session.deliver(mail);
        }
        self.resume()
    }

    /// Ends the connection, as when its socket is closed.
    pub fn end(mut self) {
        self.session.end(&self.server);
        self.server.clients.withdraw(&self.session.client.shared);
    }

    /// Whether replies are being held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.session.holds_output()
    }

    /// Whether the connection ends once its replies are written.
    #[must_use]
    pub fn is_closing(&self) -> bool {
        self.session.client.flags.contains(ClientFlags::CLOSE_AFTER_REPLY)
    }

    /// Sets `requirepass` and deauthenticates this connection.
    pub fn require_password(&mut self, password: &[u8]) {
        let mut settings = Settings::clone(&self.server.settings.load());
        settings.requirepass = Some(password.to_vec());
        let new = self.server.acl.new_users(&settings);
        let users = self.server.acl.users().with_default_password(Some(password), new);
        self.server.settings.store(Arc::new(settings));
        self.server.put_users(users);
        self.session.client.authenticated = false;
    }

    /// The connection's client state.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.session.client
    }

    /// Runs what can run now and returns the replies. Collects them each time the session yields.
    fn resume(&mut self) -> Vec<Value> {
        let mut replies = Vec::new();
        loop {
            let progress = self.session.run(&mut self.worker);
            replies.append(&mut self.replies());
            if progress != Progress::Yielded {
                return replies;
            }
        }
    }

    /// Marks the connection as the source of a slot migration and runs one turn on these bytes.
    pub fn import(&mut self, bytes: &[u8]) -> Progress {
        self.session.client.set(ClientFlags::IMPORTS, true);
        self.session.parser().feed(bytes);
        self.session.run(&mut self.worker)
    }

    fn replies(&mut self) -> Vec<Value> {
        if self.session.holds_output() {
            return Vec::new();
        }
        let mut queue = OutputQueue::new();
        queue.take_from(self.session.out());
        let mut bytes = BytesMut::new();
        while !queue.is_empty() {
            let chunk = queue.first().to_vec();
            queue.advance(chunk.len());
            bytes.extend_from_slice(&chunk);
        }
        let mut decoder = ReplyDecoder::new();
        let mut replies = Vec::new();
        while let Some(reply) = decoder.decode(&mut bytes).expect("well-formed replies") {
            replies.push(reply);
        }
        assert!(bytes.is_empty(), "a reply is cut off");
        replies
    }
}

/// A reply in one line: `+status`, `-error`, `:1`, `"text"`, `nil`, `[…]` for arrays, sets and
/// pushes, `{…}` for maps.
#[must_use]
pub fn show(value: &Value) -> String {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let list = |items: &[Value]| items.iter().map(show).collect::<Vec<_>>().join(" ");
    match value {
        Value::Simple(status) => format!("+{}", text(status)),
        Value::Error(error) => format!("-{}", String::from_utf8_lossy(error)),
        Value::Int(value) => format!(":{value}"),
        Value::Bulk(bytes) => format!("\"{}\"", text(bytes)),
        Value::Null | Value::NullArray => "nil".to_owned(),
        Value::Array(items) | Value::Set(items) | Value::Push(items) => {
            format!("[{}]", list(items))
        }
        Value::Map(pairs) => {
            let pairs = pairs.iter().map(|(key, value)| format!("{} {}", show(key), show(value)));
            format!("{{{}}}", pairs.collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

impl Default for Local {
    /// A server without save points, because no control plane runs to save after FLUSHALL.
    fn default() -> Local {
        Local::with_settings(Settings { save: Vec::new(), ..Settings::default() })
    }
}
