//! The rules by which a request's reply follows from the replies of its parts.

use std::borrow::Cow;

use super::every_node::Inquiry;
use super::intersection::Intersection;
use super::{info, merge};
use crate::resp::{Encoder, Proto, scanner};
use crate::spec::Merge;

/// The start of the error with which EXEC reports an error of one of its commands.
pub(super) const ABORTED: &[u8] = b"-EXECABORT Transaction discarded because of: ";
/// The end of an error that `gateway-stepwise` would avoid.
pub(super) const STEPWISE_ADVICE: &str =
    "If the request need not be atomic, set gateway-stepwise yes";

#[derive(Debug)]
pub(super) enum Reply {
    /// The encoded reply, which is already known.
    Ready(Cow<'static, [u8]>),
    /// These bytes, in place of the parts' replies, which are discarded as they arrive: the error
    /// of a read that can never fit, or nothing after CLIENT REPLY.
    Replaced(Vec<u8>),
    /// The reply of the only part that counts, or a nil array if it was skipped.
    Relayed,
    /// The same for a script that `gateway-stepwise` would run in steps. If the script fails for
    /// leaving its slot, the error names that setting.
    Advised,
    /// The reply of a step, which stays in the round.
    Kept(Box<Kept>),
    Merged(Merge),
    /// For SINTER: the common members, once no part needs another phase.
    Intersection(Intersection),
    /// The error of a part, or else nothing: the router confirms subscriptions itself.
    OnlyError,
    /// An array with one element per key. The vector has, for each key, the index of the part whose
    /// reply supplies that element.
    ByKey(Vec<usize>),
    /// The reply of a split transaction, which has one part for each slot.
    Transaction(Vec<Element>),
    Info {
        /// The number of primaries that were asked.
        asked: usize,
        sharing: Option<Box<info::Sharing>>,
    },
    Answers(Box<Answers>),
    EveryNode(Box<Inquiry>),
    /// For WAIT and WAITAOF: the minimum of the nodes' counts.
    Wait {
        /// If links with writes have closed, the number of replicas that are known to have those.
        closed_acks: Option<u32>,
    },
}

/// A reply that the router takes, instead of the client.
#[derive(Debug)]
pub(super) struct Kept {
    pub rule: Reply,
    /// The encoded reply, once all parts have theirs.
    pub result: Vec<u8>,
}

impl Kept {
    /// Computes the result from the replies of the parts.
    #[cold]
    pub fn complete(&mut self, frames: &mut [Vec<u8>], may_write: bool) {
        self.result = match (&self.rule, frames) {
            (Reply::Relayed, [only]) => std::mem::take(only),
            (rule, frames) => {
                let mut out = Encoder::default();
                rule.write(frames, may_write, &mut out);
                out.into_bytes()
            }
        };
    }
}

/// The rule for the replies of the other primaries that have answered, followed by that of the home
/// session.
#[derive(Debug)]
pub(super) struct Answers {
    pub merge: Merge,
    /// The number of primaries.
    pub shards: usize,
    pub is_home_primary: bool,
    /// A replica's home session counts too, unless it replies with an error.
    pub needs_home: bool,
    /// The most entries of [`Merge::Newest`].
    pub count: usize,
}

impl Answers {
    fn write(&self, frames: &[Vec<u8>], out: &mut Encoder) {
        let is_home_counted = self.is_home_primary
            || (self.needs_home && frames.last().is_some_and(|home| home[0] != b'-'));
        let primaries = &frames[..frames.len() - usize::from(!is_home_counted)];
        let counted = if primaries.is_empty() { frames } else { primaries };
        match (self.merge, merge::error(counted)) {
            // A counter that falls and returns would look like a burst of requests.
            (Merge::Histograms, None) if primaries.len() < self.shards => out.map(0),
            (Merge::Newest, None) => merge::newest(counted, self.count, out),
            (how, _) => merge::merge(how, counted, out),
        }
    }
}

/// The source of one command's element in the reply of a split transaction.
#[derive(Debug)]
pub(super) enum Element {
    /// The next element in the reply of the part with this index.
    Whole(usize),
    Split(Box<SplitElement>),
}

/// A command of a transaction that is itself split by slot.
#[derive(Debug)]
pub(super) struct SplitElement {
    /// The indexes of the parts that have its pieces.
    pub parts: Vec<usize>,
    pub reply: Reply,
    pub may_write: bool,
}

impl SplitElement {
    /// The same command in a transaction whose only part has all its pieces.
    pub fn in_one_part(&self) -> SplitElement {
        let reply = match &self.reply {
            Reply::ByKey(order) => Reply::ByKey(order.clone()),
            Reply::Merged(merge) => Reply::Merged(*merge),
            _ => unreachable!("pieces are merged"),
        };
        SplitElement { parts: vec![0; self.parts.len()], reply, may_write: self.may_write }
    }
}

impl Reply {
    /// The rule for the parts' replies, whether the client gets the result or the router keeps it.
    pub fn rule(&self) -> &Reply {
        if let Reply::Kept(kept) = self { &kept.rule } else { self }
    }

    /// Whether the reply is a NOACK that no node has sent, and so none has counted.
    #[inline]
    pub fn is_own_noack(&self, frames: &[Vec<u8>], may_write: bool) -> bool {
        match self {
            Reply::Merged(_) if may_write => {
                merge::error(frames).is_some_and(|error| !error.starts_with(b"-NOACK"))
                    && frames.iter().any(|frame| frame[0] != b'-')
            }
            Reply::Kept(kept) => kept.rule.is_own_noack(frames, may_write),
            Reply::EveryNode(inquiry) => {
                inquiry.incompleteness(frames).is_some_and(|error| error.starts_with(b"NOACK"))
            }
            _ => false,
        }
    }

    /// Whether the replies of optional parts count.
    pub fn uses_optional_parts(&self) -> bool {
        match self {
            Reply::Kept(kept) => kept.rule.uses_optional_parts(),
            _ => matches!(self, Reply::Info { .. } | Reply::Answers(_) | Reply::EveryNode(_)),
        }
    }

    /// Writes the reply. `frames` are the replies of the parts that were not skipped.
    pub fn write(&self, frames: &[Vec<u8>], may_write: bool, out: &mut Encoder) {
        match self {
            Reply::Ready(reply) => out.raw(reply),
            Reply::Replaced(reply) => out.raw(reply),
            Reply::Relayed | Reply::Advised if frames.is_empty() => out.null_array(),
            Reply::Advised if has_left_slot(&frames[0]) => {
                out.error(
                    [frames[0][1..].trim_ascii_end(), STEPWISE_ADVICE.as_bytes()].join(&b' '),
                );
            }
            Reply::Relayed | Reply::Advised => out.raw(&frames[0]),
            Reply::Kept(_) => {}
            Reply::Merged(how) => match merge::error(frames) {
                // Some parts of the write have succeeded, so reply NOACK. The plain error, such as
                // OOM, would imply that nothing has changed.
                Some(error) if may_write && frames.iter().any(|it| it[0] != b'-') => {
                    write_partial_failure(error, out);
                }
                _ => merge::merge(*how, frames, out),
            },
            Reply::Intersection(_) => merge::merge(Merge::Intersection, frames, out),
            Reply::OnlyError => merge::error(frames).into_iter().for_each(|error| out.raw(error)),
            Reply::ByKey(order) => merge::by_key(order, frames, out),
            Reply::Transaction(elements) => write_transaction(elements, frames, out),
            Reply::Info { asked, sharing } => info::write(frames, *asked, sharing.as_deref(), out),
            Reply::Answers(answers) => answers.write(frames, out),
            Reply::EveryNode(inquiry) => inquiry.write(frames, out),
            Reply::Wait { closed_acks: None } => merge::merge(Merge::Min, frames, out),
            Reply::Wait { closed_acks: Some(acks) } => merge::at_most(*acks, frames, out),
        }
    }
}

/// The reply to an EXEC whose watched keys may have changed.
pub(super) fn aborted_exec(proto: Proto) -> Vec<u8> {
    let mut out = Encoder::new(proto);
    out.null_array();
    out.into_bytes()
}

/// Whether a primary has ended a script because it needs other slots.
fn has_left_slot(reply: &[u8]) -> bool {
    reply.starts_with(b"-CROSSSLOT ") || reply.starts_with(b"-ERR The gateway does not allow ")
}

/// Writes the reply of a request of which one part has had an effect, and another has got `error`.
pub(super) fn write_partial_failure(error: &[u8], out: &mut Encoder) {
    out.raw(b"-NOACK Only a part of the request has run. The rest got: ");
    out.raw(&merge::without_burst_notice(error)[1..]);
}

fn write_transaction(elements: &[Element], frames: &[Vec<u8>], out: &mut Encoder) {
    if let Some(error) = merge::error(frames).filter(|_| frames.iter().all(|it| it[0] == b'-')) {
        return out.raw(error);
    }
    let mut results: Vec<_> = frames.iter().map(|frame| scanner::elements(frame)).collect();
    let mut next = |part: usize| -> Cow<'_, [u8]> {
        match frames[part].strip_prefix(ABORTED) {
            // Other slots have run, so EXECABORT would be wrong. Report its cause.
            Some(cause) => [b"-", cause].concat().into(),
            None if frames[part][0] == b'-' => frames[part].as_slice().into(),
            None => results[part].next().unwrap_or(merge::UNEXPECTED).into(),
        }
    };
    out.array(elements.len());
    for element in elements {
        match element {
            Element::Whole(part) => out.raw(&next(*part)),
            Element::Split(split) => {
                let pieces: Vec<_> = split.parts.iter().map(|&it| next(it).into_owned()).collect();
                split.reply.write(&pieces, split.may_write, out);
            }
        }
    }
}
