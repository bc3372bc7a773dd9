//! INFO's Server section.

use std::sync::atomic::Ordering;

use super::field::{Field, Lines, always, each, gauge, text};
use super::reading::Reading;
use super::rule::Rule;
use crate::config::kind::Choices;

pub(super) const FIELDS: &[Field] = &[
    text("redis_version", "The Redis version that this server is compatible with.", |_| {
        crate::REDIS_VERSION.into()
    }),
    text("server_name", "`redpoll`.", |_| "redpoll".into()),
    text("redpoll_version", "The version of this server.", |_| env!("CARGO_PKG_VERSION").into()),
    text("redis_git_sha1", "The commit that this server was built from.", |_| {
        env!("REDPOLL_COMMIT").into()
    }),
    always("redis_git_dirty", "0"),
    text("redis_build_id", "The version of this server.", |_| env!("CARGO_PKG_VERSION").into()),
    text("redis_mode", "`cluster`, `standalone` or `sentinel`.", |it| it.server.mode().into())
        .on_gateway(Rule::Fixed("standalone")),
    text("server_mode", "Valkey's name for `redis_mode`.", |it| it.server.mode().into())
        .on_gateway(Rule::Fixed("standalone")),
    text(
        "deployment",
        "The deployment that the settings describe: `node`, `plain-cluster`, `sharded-cache`, \
         `single-shard-cache` or `durable`.",
        |it| it.settings.deployment().kind.keyword().into(),
    ),
    gauge("deployment_acks", "The `min-replicas-to-ack` in force.", |it| {
        it.settings.deployment().acks.into()
    }),
    gauge("deployment_gives_up_data", "1 if `autopilot-give-up-lost` is in force.", |it| {
        it.settings.deployment().gives_up_data.into()
    }),
    text("os", "Kernel name, kernel release and machine architecture.", |it| {
        it.server.identity.os.as_str().into()
    }),
    gauge("arch_bits", "Pointer width in bits.", |_| usize::BITS.into()),
    always("monotonic_clock", "POSIX clock_gettime"),
    always("multiplexing_api", "epoll"),
    always("atomicvar_api", "rust"),
    // Redis reports this value when it was not compiled with GCC.
    always("gcc_version", "0.0.0"),
    gauge("process_id", "The process ID.", |it| it.server.identity.pid.into()),
    text("process_supervised", "The setting `supervised`.", |it| {
        it.settings.supervised.keyword().into()
    }),
    text("run_id", "A random ID, generated at each start.", |it| {
        it.server.identity.run_id.to_string().into()
    }),
    gauge("tcp_port", "The client port; the TLS port if there is no other.", |it| {
        it.settings.identifying_port().into()
    }),
    gauge("server_time_usec", "Unix time in microseconds.", |it| it.unix_micros.into()),
    gauge("uptime_in_seconds", "Seconds since the start.", |it| {
        it.monotonic.since(it.server.identity.started).as_secs().into()
    }),
    gauge("uptime_in_days", "Whole days since the start.", |it| {
        (it.monotonic.since(it.server.identity.started).as_secs() / 86_400).into()
    }),
    gauge("hz", "The setting `hz`, which has no effect.", |it| it.settings.hz.into()),
    gauge("configured_hz", "The setting `hz`.", |it| it.settings.hz.into()),
    gauge("lru_clock", "The lowest 24 bits of the Unix time in seconds.", |it| {
        (it.now.as_secs() & 0xff_ffff).into()
    }),
    text("executable", "The path of the program.", |it| {
        it.server.identity.executable.as_str().into()
    }),
    text("config_file", "The path of the configuration file; empty without one.", |it| {
        let path = it.server.identity.config_file.as_ref();
        path.map(|path| path.display().to_string()).unwrap_or_default().into()
    }),
    always("io_threads_active", "0"),
    text("availability_zone", "The setting `availability-zone`.", |it| {
        String::from_utf8_lossy(&it.settings.availability_zone).into_owned().into()
    }),
    gauge(
        "shutdown_in_milliseconds",
        "Time left for a pending shutdown to wait for replicas.",
        |it| {
            let at = it.server.shutdown_at.load(Ordering::Relaxed);
            (at > 0).then(|| at.saturating_sub(it.now.0)).into()
        },
    ),
    gauge("worker_threads", "Threads that run commands.", |it| {
        it.server.identity.worker_threads.into()
    }),
    each(
        "listener<n>",
        "The `name` (`tcp`, `unix`, `tls`), addresses and port of a listener.",
        listeners,
    ),
];

/// As in Redis, each kind of listener has a fixed number.
fn listeners(lines: &mut Lines, reading: &Reading<'_>) {
    let settings = reading.settings;
    let bind = |address: &Vec<u8>| format!(",bind={}", String::from_utf8_lossy(address));
    let binds: String = settings.bind.iter().map(bind).collect();
    if settings.port != 0 {
        lines.put("listener0", format_args!("name=tcp{binds},port={}", settings.port));
    }
    if let Some(path) = &settings.unixsocket {
        lines.put("listener1", format_args!("name=unix{}", bind(path)));
    }
    if settings.tls_port != 0 {
        lines.put("listener2", format_args!("name=tls{binds},port={}", settings.tls_port));
    }
}
