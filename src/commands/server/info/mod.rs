//! INFO: server status and metrics, with Redis' section and field names.
//!
//! Each field is declared once, in its section's file (see [`field`]). The reply, the fields that
//! CONFIG RESETSTAT resets, the [`metrics`], the gateway's reply and `docs/reference/info.md` are
//! derived from these declarations.

mod autopilot;
mod clients;
mod combine;
mod cpu;
mod databases;
mod field;
mod gateway;
mod groups;
mod lines;
mod memory;
pub mod metrics;
pub mod nodes;
pub mod page;
mod persistence;
mod placement;
mod reading;
mod refusals;
mod replication;
mod rule;
mod server;
pub mod shard;
mod stats;
#[cfg(test)]
mod tests;
mod tls;

pub use self::combine::{combine, has_only_figures, with_policy};
use self::field::{Field, Lines, Source};
use self::reading::Reading;
use self::rule::Rule;
pub use self::rule::Scope;
use crate::commands::{Args, CallContext, Command, Ctx, Reply};
use crate::spec::{Arg, Arity, Categories, CmdResult, CommandSpec, Flags, Group, Route};
use crate::state::{Server, WorkerStats};

/// One section: its title, whether plain INFO includes it, and its fields.
struct Section {
    title: &'static str,
    by_default: bool,
    /// The nodes that the section describes on the gateway.
    scope: Scope,
    fields: &'static [Field],
}

const fn section(title: &'static str, scope: Scope, fields: &'static [Field]) -> Section {
    Section { title, by_default: true, scope, fields }
}

const fn on_request(title: &'static str, scope: Scope, fields: &'static [Field]) -> Section {
    Section { title, by_default: false, scope, fields }
}

/// In the order in which they are shown.
const SECTIONS: &[Section] = &[
    section("Server", Scope::OnePrimary, server::FIELDS),
    on_request("TLS", Scope::OnePrimary, tls::FIELDS),
    section("Clients", Scope::AllPrimaries, clients::FIELDS),
    section("Memory", Scope::AllPrimaries, memory::FIELDS),
    section("Persistence", Scope::AllPrimaries, persistence::FIELDS),
    section("Stats", Scope::AllPrimaries, stats::FIELDS),
    section("Replication", Scope::OnePrimary, replication::FIELDS),
    section("CPU", Scope::AllPrimaries, cpu::FIELDS),
    section("Modules", Scope::Home, groups::MODULES),
    on_request("Commandstats", Scope::AllPrimaries, groups::COMMANDS),
    section("Errorstats", Scope::AllPrimaries, groups::ERRORS),
    on_request("Latencystats", Scope::AllPrimaries, groups::LATENCIES),
    on_request("Hotkeys", Scope::OnePrimary, groups::HOT_KEYS),
    section("Cluster", Scope::Home, groups::CLUSTER),
    on_request("Gateway", Scope::Home, gateway::FIELDS),
    on_request("Autopilot", Scope::AllPrimaries, autopilot::FIELDS),
    on_request("Placement", Scope::Home, placement::FIELDS),
    on_request("Dbstats", Scope::AllPrimaries, databases::FIELDS),
    section("Keyspace", Scope::AllPrimaries, groups::KEYSPACE),
];

/// The sections that a sentinel has, besides its own.
pub const SENTINEL_SECTIONS: &[&str] = &["Server", "TLS", "Clients", "Stats", "CPU"];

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
        gateway: Some(Route::Info),
        ..CommandSpec::BASE
    },
    info,
);

fn info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let text = render(cx, args.request().args().skip(1), |_| true);
    cx.out.verbatim(*b"txt", &text);
    Ok(Reply::Written)
}

/// Renders the sections that `args` selects among those in `titles`. Without arguments, it selects
/// the default sections.
pub fn sections(cx: &Ctx<'_>, args: &[&[u8]], titles: &[&str]) -> Vec<u8> {
    render(cx, args.iter().copied(), |title| titles.contains(&title))
}

fn render<'a>(
    cx: &Ctx<'_>,
    args: impl Iterator<Item = &'a [u8]>,
    is_offered: impl Fn(&str) -> bool,
) -> Vec<u8> {
    let Selection { mut wanted, wants_default } = Selection::of(args);
    if wants_default {
        // The TLS section is a default one while TLS is on.
        if cx.server.certificates.load().server.is_some() {
            choose(&mut wanted, b"tls");
        }
        if cx.settings.has_autopilot() {
            choose(&mut wanted, b"autopilot");
        }
        if cx.view.is_some_and(|view| view.placement.chosen.version > 0) {
            choose(&mut wanted, b"placement");
        }
        if cx.settings.has_gateway() || cx.client.shared.is_gateway_link() {
            choose(&mut wanted, b"gateway");
        }
    }
    let mut lines = Lines::new();
    let reading = Reading::new(cx);
    // A gateway asks a spare for no section, and gets only these figures.
    let mut needs_nodes = !wanted.contains(&true);
    for (section, wanted) in SECTIONS.iter().zip(wanted) {
        if wanted && is_offered(section.title) {
            lines.head(section.title);
            section.fields.iter().for_each(|field| field.write(section, &mut lines, &reading));
            needs_nodes |= section.fields.iter().any(|field| field.rule == Some(Rule::EveryNode));
        }
    }
    if needs_nodes && reading.is_for_gateway && cx.within == CallContext::TopLevel {
        nodes::write(&mut lines, &reading);
    }
    lines.into_bytes()
}

/// The nodes that the gateway must ask for INFO with these arguments.
pub fn scope<'a>(args: impl Iterator<Item = &'a [u8]>) -> Scope {
    let sections = SECTIONS.iter().zip(Selection::of(args).wanted);
    let scopes = sections.filter_map(|(section, wanted)| wanted.then_some(section.scope));
    scopes.max().unwrap_or(Scope::Home)
}

/// A number that is the same for all arguments of INFO that select the same sections.
pub fn section_set<'a>(args: impl Iterator<Item = &'a [u8]>) -> u32 {
    const { assert!(SECTIONS.len() < u32::BITS as usize) };
    let Selection { wanted, wants_default } = Selection::of(args);
    wanted.iter().fold(u32::from(wants_default), |set, wanted| set << 1 | u32::from(*wanted))
}

/// The sections that INFO's arguments select, whatever the node's settings.
struct Selection {
    wanted: [bool; SECTIONS.len()],
    wants_default: bool,
}

impl Selection {
    fn of<'a>(args: impl Iterator<Item = &'a [u8]>) -> Selection {
        let mut args = args.peekable();
        let mut wanted = [false; SECTIONS.len()];
        let mut wants_default = args.peek().is_none();
        for arg in args {
            wants_default |= arg.eq_ignore_ascii_case(b"default");
            choose(&mut wanted, arg);
        }
        if wants_default {
            wanted.iter_mut().zip(SECTIONS).for_each(|(wanted, it)| *wanted |= it.by_default);
        }
        Selection { wanted, wants_default }
    }
}

/// Marks the section that an argument names, or all of them. An unknown name selects none.
fn choose(wanted: &mut [bool], arg: &[u8]) {
    let is = |name: &str| name.as_bytes().eq_ignore_ascii_case(arg);
    let is_all = is("all") || is("everything");
    for (section, wanted) in SECTIONS.iter().zip(wanted) {
        *wanted |= is_all || is(section.title);
    }
}

/// Implements CONFIG RESETSTAT. A counter that its worker is updating concurrently may miss the
/// reset.
pub(super) fn reset(server: &Server) {
    server.stats.shard.reset();
    SECTIONS.iter().flat_map(|section| section.fields).for_each(|field| field.clear(server));
    server.stats.reset_breakdowns();
    server.stats.workers().iter().for_each(reset_databases);
    server.keyspace.adaptive().reset_hit_ratios();
}

/// Resets one worker's counters.
pub fn reset_worker(worker: &WorkerStats) {
    for field in SECTIONS.iter().flat_map(|section| section.fields) {
        if let Source::Workers(place) = field.source {
            place(worker).reset();
        }
    }
    worker.reset_commands();
    reset_databases(worker);
}

fn reset_databases(worker: &WorkerStats) {
    databases::COUNTERS.iter().for_each(|(_, counter)| worker.by_database.reset(*counter));
}
