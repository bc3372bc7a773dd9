//! Groups whose servers keep a promise (`min-replicas-to-ack`): there a replica is promoted when
//! the servers themselves have agreed that it has every answered write, see [`crate::shard`].
//!
//! Sentinels carry their letters, and tell them who else is there. A primary that was restarted
//! needs words, too; one that does not get them in time is of no use, and is replaced.

use super::context::Context;
use super::event::Level;
use super::failover::State;
use super::group::Group;
use super::instance::{Instance, InstanceId, Kind};
use super::links::Question;
use crate::base::{Millis, NodeId};
use crate::resp::Value;
use crate::shard::{Answer, Errand, Letter, List, Peer, Visit};

/// How often a server is looked after that waits for words.
const HURRY: Millis = Millis(100);
/// A candidate that has not got them by then makes room for another.
const ATTEMPT: Millis = Millis(2500);
/// Letters that one answer may bring.
const LETTERS_MAX: usize = 1000;

/// What a server has last said as a member of its group.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub answer: Answer,
    at: Millis,
    /// Since when it has been a primary that may not lead.
    pub waits_since: Option<Millis>,
}

/// Whom a failover would promote, and since when.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    id: InstanceId,
    since: Millis,
    asked: Option<Millis>,
}

/// An answer to an errand: the member's, and letters with their addressees.
fn read(reply: &Value) -> Option<(Answer, Vec<(NodeId, Letter)>)> {
    let text = |line: &Value| Some(std::str::from_utf8(line.text()?).ok()?.to_owned());
    let (first, rest) = reply.items()?.split_first()?;
    let letter = |line: &Value| {
        let line = text(line)?;
        let (to, letter) = line.split_once(' ')?;
        Some((to.parse().ok()?, letter.parse().ok()?))
    };
    let letters = rest.iter().take(LETTERS_MAX).filter_map(letter).collect();
    Some((text(first)?.parse().ok()?, letters))
}

impl Group {
    /// Looks after a server that promises something, if that is due.
    pub fn visit(&mut self, cx: &mut Context, id: InstanceId) {
        let server = self.get(id);
        let is_asked = cx.links.get(server.link).is_asked(&Question::Errand);
        // Also one that promises nothing any more: that has to be heard of.
        let is_member = server.report.promises || server.member.is_some();
        if server.kind == Kind::Sentinel || !is_member || is_asked {
            return;
        }
        let waits = server.member.as_ref().is_some_and(|member| member.waits_since.is_some());
        let period = if waits { HURRY } else { cx.timing.ping_period };
        if server.visited.is_some_and(|at| cx.now.since(at) < period) {
            return;
        }
        let visit = self.told_to_members(cx);
        if self.bring(cx, id, &Errand::Visit(visit)) {
            self.get_mut(id).visited = Some(cx.now);
        }
    }

    fn told_to_members(&self, cx: &Context) -> Visit {
        let asks = |other: &Instance| cx.links.get(other.link).asks_members;
        let others: Vec<Option<bool>> = self.of_kind(Kind::Sentinel).map(asks).collect();
        // Whoever cannot be reached now is what it was.
        let is_known = self.needs_words || others.iter().all(Option::is_some);
        let known = self.servers().filter_map(|server| {
            let id = server.member.as_ref()?.answer.me;
            Some(Peer { id, has_failed: server.is_down() })
        });
        let words = self.servers().filter_map(|server| server.member.as_ref()?.answer.word);
        Visit {
            sentinel: cx.my_id.to_node_id(),
            sentinels: others.len() + 1,
            all_ask: is_known && !others.contains(&Some(false)),
            word: words.max().filter(|_| self.needs_words),
            members: known.collect(),
        }
    }

    fn servers(&self) -> impl Iterator<Item = &Instance> {
        self.members.values().filter(|member| member.kind != Kind::Sentinel)
    }

    fn bring(&mut self, cx: &mut Context, id: InstanceId, errand: &Errand) -> bool {
        let (link, replconf) = (self.get(id).link, self.options.name_of("REPLCONF"));
        let command =
            [&replconf, &b"shard-errand"[..], errand.to_string().as_bytes()].map(<[u8]>::to_vec);
        let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        cx.say(link, Question::Errand, &words)
    }

    /// A server has answered as a member, and has letters for others.
    pub fn heard_member(&mut self, cx: &mut Context, id: InstanceId, reply: &Value) {
        let Some((answer, letters)) = read(reply) else {
            self.get_mut(id).member = None; // it is another server now
            return;
        };
        let (me, now) = (answer.me, cx.now);
        let is_primary = id == self.primary && answer.is_primary;
        // One that knows of no promise has lost its notes, and so its data.
        let has_forgotten = self.needs_words && answer.word.is_none();
        let waits = is_primary && (has_forgotten || answer.is_bound && !answer.may_lead);
        let server = self.get_mut(id);
        let before = server.member.as_ref().and_then(|member| member.waits_since);
        let waits_since = waits.then(|| before.unwrap_or(now));
        server.member = Some(Member { answer, at: now, waits_since });
        self.learn_promise(cx);
        for (to, letter) in letters {
            self.carry(cx, id, (me, to), letter);
        }
        self.go_on(cx);
    }

    /// Whether something is promised in this group, as far as its servers have said.
    fn learn_promise(&mut self, cx: &mut Context) {
        let answers = || self.servers().filter_map(|server| Some(&server.member.as_ref()?.answer));
        let has_spoken = |server: &Instance| {
            server.member.is_some() || server.report.at.is_some() && !server.report.promises
        };
        let bound = answers().filter(|answer| answer.is_bound).map(|answer| answer.word).max();
        let primary = self.primary().member.as_ref().map(|member| &member.answer);
        let needs_words = match bound {
            // A primary that knows of the latest term, and promises nothing, has ended it.
            Some(word) => !primary.is_some_and(|it| !it.is_bound && it.word >= word),
            None if self.servers().all(has_spoken) => false,
            None => self.needs_words,
        };
        if needs_words != self.needs_words {
            self.needs_words = needs_words;
            cx.must_save = true;
            let name = if needs_words { "+promise" } else { "-promise" };
            self.tell(cx, Level::Notice, name, self.primary);
        }
    }

    /// Takes a letter to another server. Two that want to lead would only disturb each other.
    fn carry(
        &mut self,
        cx: &mut Context,
        sender: InstanceId,
        (from, to): (NodeId, NodeId),
        letter: Letter,
    ) {
        let is_it = |server: &&Instance| {
            server.member.as_ref().is_some_and(|member| member.answer.me == to)
        };
        let Some(receiver) = self.servers().find(is_it).map(|server| server.id) else { return };
        let candidate = self.candidate().map(|candidate| candidate.id);
        let may_stand = match candidate {
            Some(candidate) => candidate == sender,
            None => !self.primary().is_down() && self.takes_itself_for_primary(sender),
        };
        if matches!(letter, Letter::Stand { .. }) && !may_stand {
            return;
        }
        if letter == Letter::TakeOver && candidate == Some(sender) {
            self.nominate(cx, receiver);
        }
        self.bring(cx, receiver, &Errand::Letter { from, letter });
    }

    /// Also one that the primary has handed its role to, of which sentinels hear later.
    fn takes_itself_for_primary(&self, id: InstanceId) -> bool {
        let is_primary = |server: &Instance| {
            server.member.as_ref().is_some_and(|member| member.answer.is_primary)
        };
        is_primary(self.get(id)) && (id == self.primary || !is_primary(self.primary()))
    }

    fn candidate(&self) -> Option<Candidate> {
        let failover = self.failover.as_ref()?;
        failover.candidate.filter(|_| failover.state == State::SelectReplica)
    }

    fn nominate(&mut self, cx: &Context, id: InstanceId) {
        if let Some(failover) = &mut self.failover {
            failover.candidate = Some(Candidate { id, since: cx.now, asked: None });
        }
    }

    /// The server that has the others' words, if there is one by now; otherwise has the best of
    /// them ask for these. The old primary is one of them, should it be back.
    pub fn find_agreed(&mut self, cx: &mut Context) -> Option<InstanceId> {
        let is_member = |id: &InstanceId| self.get(*id).member.is_some();
        let mut able: Vec<InstanceId> =
            self.fit_replicas(cx).into_iter().filter(is_member).collect();
        let primary = self.primary().member.as_ref();
        able.extend(primary.filter(|it| it.waits_since.is_some()).map(|_| self.primary));
        if let Some(chosen) = able.iter().find(|id| self.has_given_up(**id)) {
            return Some(*chosen);
        }
        let now = cx.now;
        let present = self.candidate().filter(|candidate| able.contains(&candidate.id));
        let at = present.and_then(|it| able.iter().position(|id| *id == it.id));
        let candidate = match (present, at) {
            (Some(candidate), _) if now.since(candidate.since) < ATTEMPT => candidate,
            (_, at) => {
                let next = at.map_or(0, |at| (at + 1) % able.len());
                self.nominate(cx, *able.get(next)?);
                self.candidate()?
            }
        };
        let server = self.get(candidate.id);
        let member = server.member.as_ref()?;
        let has_words =
            candidate.asked.is_some_and(|asked| member.at >= asked) && member.answer.may_lead;
        if has_words {
            return Some(candidate.id);
        }
        let is_due = candidate.asked.is_none_or(|asked| now.since(asked) >= HURRY);
        if is_due && self.bring(cx, candidate.id, &Errand::Stand) {
            let asked = Some(now);
            self.failover.as_mut()?.candidate = Some(Candidate { asked, ..candidate });
        }
        None
    }

    /// Whether an operator has had a server lead with what it has, whatever others know: it
    /// promises nothing, and has heard of every term. One that has lost its notes has heard of
    /// none.
    fn has_given_up(&self, id: InstanceId) -> bool {
        let answers = self.servers().filter_map(|server| Some(&server.member.as_ref()?.answer));
        let latest = answers.filter(|answer| answer.is_bound).map(|answer| answer.word).max();
        self.get(id).member.as_ref().is_some_and(|member| {
            let Answer { is_primary, is_bound, word, .. } = &member.answer;
            *is_primary && !is_bound && word.is_some() && Some(*word) >= latest
        })
    }

    /// Why the servers that are there, but for the primary, could not say which of them has every
    /// answered write.
    pub fn lacks_words(&self) -> Option<String> {
        let answers = self.servers().filter_map(|server| Some(&server.member.as_ref()?.answer));
        let latest = answers.max_by_key(|answer| answer.word).filter(|_| self.needs_words)?;
        let List { members, needed } = &latest.list;
        let wanted = members.len().saturating_sub(*needed);
        let counts = |server: &&Instance| {
            let answer = server.member.as_ref().map(|member| &member.answer);
            let is_whole = answer.is_some_and(|it| it.is_whole && members.contains(&it.me));
            is_whole && !server.is_down() && server.id != self.primary
        };
        let there = self.servers().filter(counts).count();
        (there < wanted).then(|| {
            format!(
                "Not enough replicas have all their data to tell which one has every answered \
                 write: {there} of {wanted}"
            )
        })
    }
}
