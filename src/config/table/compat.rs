//! Redis settings that redpoll mostly ignores. They are accepted, validated and shown, so that
//! existing files and tools work.

use crate::config::kind::choices;

choices! {
    /// The facility of messages to syslog.
    pub enum SyslogFacility {
        User = "user",
        Local0 = "local0",
        Local1 = "local1",
        Local2 = "local2",
        Local3 = "local3",
        Local4 = "local4",
        Local5 = "local5",
        Local6 = "local6",
        Local7 = "local7",
    }

    /// Whether the kernel's out-of-memory killer is told which process to prefer.
    pub enum OomScoreAdj {
        No = "no",
        Yes = "yes",
        Relative = "relative",
        Absolute = "absolute",
    }

}

macro_rules! compat {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Without effect" {
            /// The number of Redis' I/O threads. See `worker-threads`.
            io_threads: u32 = 1, Int(1..=128), AtStart + NO_EFFECT;

            /// Use Redis' I/O threads for reads as well.
            io_threads_do_reads: bool = false, YesNo, AtStart + NO_EFFECT;

            /// Adapt `hz` to the number of clients.
            dynamic_hz: bool = true, YesNo, AtRuntime + NO_EFFECT;

            /// Rehash in the background. redpoll's tables always grow incrementally.
            activerehashing: bool = true, YesNo, AtRuntime + NO_EFFECT;

            /// The CPU affinity of the main and I/O threads.
            server_cpulist as "server_cpulist": Option<Vec<u8>>
                = None, OptionalText, AtStart + NO_EFFECT;

            /// The CPU affinity of background threads.
            bio_cpulist as "bio_cpulist": Option<Vec<u8>> = None, OptionalText, AtStart + NO_EFFECT;

            /// The CPU affinity of the AOF rewrite process.
            aof_rewrite_cpulist as "aof_rewrite_cpulist": Option<Vec<u8>>
                = None, OptionalText, AtStart + NO_EFFECT;

            /// The CPU affinity of the background save process.
            bgsave_cpulist as "bgsave_cpulist": Option<Vec<u8>>
                = None, OptionalText, AtStart + NO_EFFECT;

            /// Print the logo at startup even if the output is not a terminal.
            always_show_logo: bool = false, YesNo, AtStart + NO_EFFECT;

            /// Show the server's address and mode in the process list.
            set_proc_title: bool = true, YesNo, AtStart + NO_EFFECT;

            /// The template of the process title.
            proc_title_template: Vec<u8>
                = text("{title} {listen-addr} {server-mode}"), TitleTemplate, AtRuntime + NO_EFFECT;

            /// Write a report to the log after a crash. redpoll always does.
            crash_log_enabled: bool = true, YesNo, AtRuntime + NO_EFFECT;

            /// Test the memory after a crash.
            crash_memcheck_enabled: bool = true, YesNo, AtRuntime + NO_EFFECT;

            /// Exit instead of aborting after a failed assertion.
            use_exit_on_panic: bool = false, YesNo, AtRuntime + NO_EFFECT + HIDDEN;

            /// Startup checks whose failure is ignored.
            ignore_warnings: Vec<u8> = Vec::new(), Text, AtRuntime + NO_EFFECT;

            /// A mark on packets of listening sockets. It needs privileges that a cache should not
            /// have.
            socket_mark_id: u32 = 0, Int(0..=4_294_967_295), AtStart + NO_EFFECT;

            /// The connections that may use MODULE. redpoll has no modules.
            enable_module_command: EnableFor = EnableFor::NoClient, Choice, AtStart + NO_EFFECT;

            /// Let scripts use functions of Lua that Redis removed.
            lua_enable_deprecated_api: bool = false, YesNo, AtStart + NO_EFFECT + HIDDEN;

            /// A delay for each key of a snapshot, for tests.
            rdb_key_save_delay: i32 = 0, Int(INT_MIN..=INT_MAX), AtRuntime + HIDDEN;

            /// A delay for each key that is loaded, for tests.
            key_load_delay: i32 = 0, Int(INT_MIN..=INT_MAX), AtRuntime + NO_EFFECT + HIDDEN;

            /// How often clients are served while data is loaded, in bytes.
            loading_process_events_interval_bytes: u32
                = 2_097_152, Int(1_024..=INT_MAX), AtRuntime + NO_EFFECT + HIDDEN;

            /// How long the main thread may hang before it is reported, in milliseconds.
            watchdog_period: u32 = 0, Int(0..=INT_MAX), AtRuntime + NO_EFFECT + HIDDEN;

            /// A module to load. A file whose name has `json` or `bloom` is ignored with its
            /// arguments, because those types are built in. Any other is refused.
            loadmodule: Vec<Vec<u8>> = Vec::new(), BuiltInModules, AtStart + FILE_ONLY;
        } }
    };
}

pub(super) use compat;
