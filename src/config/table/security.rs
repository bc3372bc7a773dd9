//! Security settings: authentication, ACL and protected commands.

use crate::config::kind::choices;

choices! {
    /// Which connections may use something dangerous.
    pub enum EnableFor {
        NoClient = "no",
        AllClients = "yes",
        /// Over the loopback interface or the Unix socket.
        Local = "local",
    }

    /// Which channels a new user may use.
    pub enum PubsubDefault {
        AllChannels = "allchannels",
        ResetChannels = "resetchannels",
    }

    /// The values of `sanitize-dump-payload`.
    pub enum SanitizeDump {
        No = "no",
        Yes = "yes",
        /// Payloads from clients, but not those from snapshots or the primary.
        Clients = "clients",
    }
}

macro_rules! security {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Security" {
            /// The default user's password; empty for none.
            ///
            /// It is ignored if `aclfile` or a `user` line declares the default user. CONFIG SET
            /// with the current value restores a password that an ACL rule such as `nopass` has
            /// removed.
            requirepass: Option<Vec<u8>> = None, OptionalText, AtRuntime + SENSITIVE;

            /// The ACL file. Leave it empty if the users are declared by `user` lines.
            aclfile: Vec<u8> = Vec::new(), Text, AtStart;

            /// Which channels a new user may use.
            acl_pubsub_default: PubsubDefault = PubsubDefault::ResetChannels, Choice, AtRuntime;

            /// How many entries ACL LOG keeps.
            acllog_max_len: u64 = 128, Int(0..=i64::MAX), AtRuntime + SHARED;

            /// The connections that may use DEBUG.
            enable_debug_command: EnableFor = EnableFor::NoClient, Choice, AtStart;

            /// The connections that may change settings that decide which files are written, such
            /// as `dir`.
            enable_protected_configs: EnableFor = EnableFor::NoClient, Choice, AtStart;

            /// In Redis: which serialized values are validated in depth. redpoll ignores this
            /// setting and always validates them.
            sanitize_dump_payload: SanitizeDump = SanitizeDump::No, Choice, AtRuntime + NO_EFFECT;

            /// A user: its name, then its rules. One line for each.
            user: Lines = Lines::default(), KeptLines { args: 1..=usize::MAX, any_case: false },
                AtStart + FILE_ONLY + SENSITIVE;

            /// A command and its new name; `""` removes the command. One line for each.
            rename_command: Lines
                = Lines::default(), KeptLines { args: 2..=2, any_case: true }, AtStart + FILE_ONLY;
        } }
    };
}

pub(super) use security;
