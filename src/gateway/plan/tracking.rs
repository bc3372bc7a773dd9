//! CLIENT TRACKING and the related subcommands. They run in the home session, so they need no
//! shard.

use super::{Call, OK, Planned, Planner};
use crate::base::Release;
use crate::base::number::parse_i64;
use crate::commands::connection::tracking::{AFTER_GAP, NO_TARGET, RELAY};
use crate::gateway::effect::Effect;
use crate::gateway::part::{Payload, Target};
use crate::gateway::reply::Reply;
use crate::gateway::round::{Kind, Traits};
use crate::gateway::tracking::{Mode, Options, Recipient, Search};
use crate::resp::encode_command;
use crate::spec::{CmdError, CmdResult};

const NOT_UPGRADED: CmdError = CmdError::text(
    "ERR On several shards, REDIRECT to another connection needs release 0.8.0 on all nodes",
);

impl Planner<'_, '_> {
    /// Plans CLIENT TRACKING. The options take effect if the session accepts them.
    pub(super) fn tracking(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        if !self.round.admits(Kind::Alone) {
            return Ok(Planned::Later);
        }
        let search = self.modes.search.take();
        let mut args: Vec<&[u8]> = call.request.args().collect();
        let (mut options, redirect_at) = read_options(&args)?;
        let may_search = self.layout.view.oldest_release > Release::V0_7;
        options.recipient = match search {
            _ if self.modes.recipient() == Recipient::OnFirst => Recipient::OnFirst,
            // Without a valid ID, the home session has the error.
            _ if options.redirect == 0 => Recipient::Direct,
            _ if options.redirect == self.cx.client.shared.id => Recipient::Own,
            None if may_search => return Ok(self.search_target(&options)),
            Some(Search::Found(node)) => Recipient::Other(node),
            _ if !self.is_sharded() => Recipient::OnFirst,
            Some(Search::Missing) => return Err(NO_TARGET),
            None => {
                self.round.admits_effect(Effect::Close);
                return Err(NOT_UPGRADED);
            }
        };
        if let (Recipient::Other(_), Some(at)) = (options.recipient, redirect_at) {
            args[at] = RELAY;
        }
        let part = (session_of(options.recipient), Payload::Encoded(encode_command(&args)));
        self.round.admits_effect(Effect::Tracking);
        self.modes.next_tracking = Some(Box::new(options));
        Ok(self.add((Kind::Alone, call.nature()), Reply::Relayed, [part]))
    }

    /// Asks every node whether its gateway has the client to which the options redirect.
    fn search_target(&mut self, options: &Options) -> Planned {
        let nodes = self.layout.view.nodes.iter().filter(|node| !node.failed);
        let part = |id| (Target::Optional(id), Payload::Encoded(options.search_request()));
        self.modes.search = Some(Search::Missing);
        self.round.admits_effect(Effect::Search);
        let nothing = Reply::Replaced(Vec::new());
        self.round.add(nothing, Traits::default(), nodes.map(|node| part(node.id)));
        Planned::Added
    }

    pub(super) fn tracking_state(&mut self, call: &Call<'_>) -> Planned {
        self.relay(call, Kind::Alone, session_of(self.modes.recipient()))
    }

    pub(super) fn caching(&mut self, call: &Call<'_>) -> Planned {
        match (self.modes.tracking_mode(), &call.request.arg(2).to_ascii_uppercase()[..]) {
            (Mode::OptIn, b"YES") | (Mode::OptOut, b"NO") => {
                self.modes.is_caching = true;
                self.reply(OK)
            }
            // The request is invalid. Forward it, so that the session produces the error reply.
            _ => self.tracking_state(call),
        }
    }
}

/// Reads a request's options without checking them, and finds its first REDIRECT.
///
/// # Errors
/// If it has an option that only the router may send.
fn read_options(args: &[&[u8]]) -> CmdResult<(Options, Option<usize>)> {
    let mut options = Options { mode: Mode::On, ..Options::default() };
    options.args.extend(args[..3].iter().map(|arg| arg.to_vec()));
    let mut redirect_at = None;
    let mut rest = args.iter().enumerate().skip(3);
    while let Some((at, option)) = rest.next() {
        let name = option.to_ascii_uppercase();
        let has_value = matches!(&name[..], b"REDIRECT" | b"PREFIX");
        match (&name[..], has_value.then(|| rest.next()).flatten()) {
            (b"REDIRECT", Some((_, id))) if redirect_at.is_none() => {
                options.redirect = parse_i64(id).and_then(|id| id.try_into().ok()).unwrap_or(0);
                redirect_at = Some(at);
            }
            (b"PREFIX", Some((_, prefix))) => _ = options.prefixes.insert(prefix.to_vec()),
            (b"OPTIN", _) => options.mode = Mode::OptIn,
            (b"OPTOUT", _) => options.mode = Mode::OptOut,
            (b"BCAST", _) => options.mode = Mode::Broadcast,
            (RELAY | AFTER_GAP, _) => return Err(CmdError::Syntax),
            _ => {}
        }
        options.args.extend((!has_value).then_some(name));
    }
    if !args[2].eq_ignore_ascii_case(b"on") {
        options.mode = Mode::Off;
    }
    Ok((options, redirect_at))
}

/// The session that checks the client's options.
fn session_of(recipient: Recipient) -> Target {
    if recipient == Recipient::OnFirst { Target::First } else { Target::Home }
}
