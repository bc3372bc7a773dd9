//! INFO: server status and metrics, with Redis' section and field names.
//!
//! Each field is declared once, in its section's file (see [`field`]). The reply, the fields that
//! CONFIG RESETSTAT resets, and `docs/info.md` are derived from these declarations.

mod clients;
mod cpu;
mod field;
mod groups;
mod memory;
pub mod page;
mod persistence;
mod reading;
mod replication;
mod server;
mod stats;
#[cfg(test)]
mod tests;
mod threads;
mod tls;

use self::field::{Field, Lines, Source};
use self::reading::Reading;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::spec::{Arg, Arity, Categories, CmdResult, CommandSpec, Flags, Group};
use crate::state::{Server, WorkerStats};

/// One section: its title, whether plain INFO includes it, and its fields.
struct Section {
    title: &'static str,
    by_default: bool,
    fields: &'static [Field],
}

const fn section(title: &'static str, fields: &'static [Field]) -> Section {
    Section { title, by_default: true, fields }
}

const fn on_request(title: &'static str, fields: &'static [Field]) -> Section {
    Section { title, by_default: false, fields }
}

/// In the order in which they are shown.
const SECTIONS: &[Section] = &[
    section("Server", server::FIELDS),
    on_request("TLS", tls::FIELDS),
    section("Clients", clients::FIELDS),
    section("Memory", memory::FIELDS),
    section("Persistence", persistence::FIELDS),
    section("Stats", stats::FIELDS),
    section("Replication", replication::FIELDS),
    section("CPU", cpu::FIELDS),
    section("Modules", &[]),
    on_request("Commandstats", groups::COMMANDS),
    section("Errorstats", groups::ERRORS),
    on_request("Latencystats", groups::LATENCIES),
    section("Cluster", groups::CLUSTER),
    section("Keyspace", groups::KEYSPACE),
];

pub const INFO: Command = Command::new(
    CommandSpec {
        name: "info",
        summary: "Get information and statistics about the server",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Server,
        arity: Arity::AtLeast(1),
        flags: Flags::LOADING.union(Flags::STALE),
        categories: Some(Categories::DANGEROUS),
        args: &[Arg::string("section").optional().multiple()],
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        history: &[("7.0.0", "Added support for taking multiple section arguments.")],
        ..CommandSpec::BASE
    },
    info,
);

fn info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let mut argv = Vec::new();
    while args.left() > 0 {
        argv.push(args.bytes()?);
    }
    let titles: Vec<&str> = SECTIONS.iter().map(|section| section.title).collect();
    let text = sections(cx, &argv, &titles);
    cx.out.verbatim(*b"txt", &text);
    Ok(Reply::Written)
}

/// Renders the sections that `args` selects among those in `titles`. Without arguments, it selects
/// the default sections.
pub fn sections(cx: &Ctx<'_>, args: &[&[u8]], titles: &[&str]) -> Vec<u8> {
    let mut wanted: Vec<bool> = SECTIONS.iter().map(|_| false).collect();
    if args.is_empty() {
        choose(&mut wanted, b"default");
    }
    args.iter().for_each(|arg| choose(&mut wanted, arg));
    // The TLS section is a default one while TLS is on.
    let wants_default =
        args.is_empty() || args.iter().any(|arg| arg.eq_ignore_ascii_case(b"default"));
    if wants_default && cx.server.certificates.load().server.is_some() {
        choose(&mut wanted, b"tls");
    }
    let (mut lines, reading) = (Lines::default(), Reading::new(cx));
    for (section, wanted) in SECTIONS.iter().zip(wanted) {
        if wanted && titles.contains(&section.title) {
            lines.head(section.title);
            section.fields.iter().for_each(|field| field.write(&mut lines, &reading));
        }
    }
    lines.as_bytes().to_vec()
}

/// Marks the sections that an argument selects. An unknown name selects none.
fn choose(wanted: &mut [bool], arg: &[u8]) {
    let arg = arg.to_ascii_lowercase();
    for (section, wanted) in SECTIONS.iter().zip(wanted) {
        *wanted |= match arg.as_slice() {
            b"all" | b"everything" => true,
            b"default" => section.by_default,
            name => section.title.as_bytes().eq_ignore_ascii_case(name),
        };
    }
}

/// Implements CONFIG RESETSTAT. A counter that its worker is updating concurrently may miss the
/// reset.
pub(super) fn reset(server: &Server) {
    SECTIONS.iter().flat_map(|section| section.fields).for_each(|field| field.clear(server));
    server.stats.reset_groups();
}

/// Resets one worker's counters.
pub fn reset_worker(worker: &WorkerStats) {
    for field in SECTIONS.iter().flat_map(|section| section.fields) {
        if let Source::Workers(place) = field.source {
            place(worker).reset();
        }
    }
    worker.reset_commands();
}
