//! The options of `shutdown-on-sigterm` and `shutdown-on-sigint`.

use bitflags::bitflags;

use super::{Kind, Source, ValueError};

bitflags! {
    /// How to shut down. Empty saves a snapshot if save points are set, and waits for replicas.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ShutdownOn: u8 {
        const SAVE = 1;
        const NOSAVE = 1 << 1;
        /// Does not wait for replicas.
        const NOW = 1 << 2;
        /// Stops even if saving failed.
        const FORCE = 1 << 3;
        /// A cluster node that still serves slots stays up, unless FORCE is set too.
        const SAFE = 1 << 4;
        /// A cluster node that serves slots hands them to a replica first.
        const FAILOVER = 1 << 5;
    }
}

impl ShutdownOn {
    pub const DEFAULT: ShutdownOn = ShutdownOn::empty();
}

/// The five keywords of Redis 7.0, then two of Valkey. The error text lists only the first five.
const KEYWORDS: [(&str, ShutdownOn); 7] = [
    ("default", ShutdownOn::DEFAULT),
    ("save", ShutdownOn::SAVE),
    ("nosave", ShutdownOn::NOSAVE),
    ("now", ShutdownOn::NOW),
    ("force", ShutdownOn::FORCE),
    ("safe", ShutdownOn::SAFE),
    ("failover", ShutdownOn::FAILOVER),
];

/// Keywords of [`ShutdownOn`]; the keywords for saving and for not saving exclude each other.
#[derive(Clone, Copy, Debug)]
pub struct ShutdownKeywords;

impl Kind<ShutdownOn> for ShutdownKeywords {
    fn read(&self, args: &[&[u8]], _: &ShutdownOn, _: Source) -> Result<ShutdownOn, ValueError> {
        let unknown = || ValueError::NotOneOf(KEYWORDS.map(|(name, _)| name)[..5].join(", "));
        if args.is_empty() {
            return Err(unknown());
        }
        let mut how = ShutdownOn::DEFAULT;
        for arg in args {
            let found = KEYWORDS.iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(arg));
            how |= found.ok_or_else(unknown)?.1;
        }
        if how.contains(ShutdownOn::SAVE | ShutdownOn::NOSAVE) {
            return Err(ValueError::Refused(
                "shutdown options SAVE and NOSAVE can't be used simultaneously",
            ));
        }
        Ok(how)
    }

    fn show(&self, value: &ShutdownOn) -> Vec<u8> {
        let named = |(_, flag): &&(&str, ShutdownOn)| match value.is_empty() {
            true => flag.is_empty(),
            false => !flag.is_empty() && value.contains(*flag),
        };
        let args: Vec<&str> = KEYWORDS.iter().filter(named).map(|(name, _)| *name).collect();
        args.join(" ").into_bytes()
    }

    fn lines(&self, value: &ShutdownOn) -> Vec<Vec<u8>> {
        vec![self.show(value)]
    }

    fn describe(&self) -> String {
        "any of `default`, `save`, `nosave`, `now`, `force`, `safe`, `failover`".to_owned()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}
