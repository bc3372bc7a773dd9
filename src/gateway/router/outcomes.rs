//! The application of [the outcome table](crate::gateway::outcome) to parts without a reply.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use super::{Closure, Router, Transport};
use crate::base::NodeId;
use crate::gateway::context::Context;
use crate::gateway::effect::Effect;
use crate::gateway::merge::{BURST_NOTICE, NO_EFFECT};
use crate::gateway::outcome::{Class, Event, Outcome, Situation, outcome};
use crate::gateway::part::Target;
use crate::gateway::retry::Refusal;
use crate::gateway::round::State;
use crate::resp::Encoder;

/// An event, and the parts of one node that it concerns.
pub(super) struct Incident<'a> {
    pub event: Event,
    pub parts: &'a [usize],
    pub node: Option<NodeId>,
    /// The cause, for error replies and for the parts that are sent again.
    pub refusal: &'a Refusal,
}

impl<T: Transport> Router<T> {
    /// Gives each part its outcome. Returns the parts that still wait for their node.
    #[cold]
    pub(super) fn settle(&mut self, cx: &Context<'_>, incident: &Incident<'_>) -> BTreeSet<usize> {
        let outcomes = self.outcomes(cx, incident);
        let with = |wanted: Outcome| -> Vec<usize> {
            let all = incident.parts.iter().zip(&outcomes);
            all.filter(|it| *it.1 == wanted).map(|it| *it.0).collect()
        };
        for (&index, outcome) in incident.parts.iter().zip(&outcomes) {
            match outcome {
                Outcome::Retry if incident.event == Event::Unavailable => {}
                Outcome::Retry => {
                    self.round.parts[index].is_repeated = true;
                    self.refuse(index, || incident.refusal.clone());
                }
                Outcome::Skip => self.round.set(index, State::Skipped),
                Outcome::Undelivered => {
                    self.burst_has_effect = true;
                    self.round.answer(index, b":0\r\n", &mut self.out);
                }
                Outcome::Confirm => self.confirm(index, incident.node),
                Outcome::Close => {
                    self.round.set(index, State::Lost);
                    self.close(Closure::LostLink);
                }
                Outcome::Wait | Outcome::Unknown | Outcome::Fail => {}
            }
        }
        self.reply_unknown(cx, incident, &with(Outcome::Unknown));
        self.reply_failed(cx, incident, &with(Outcome::Fail));
        self.round.write_replies(&mut self.out);
        let is_given_up =
            |it: &Outcome| !matches!(it, Outcome::Wait | Outcome::Retry | Outcome::Skip);
        if matches!(incident.event, Event::Unavailable | Event::Silent)
            && outcomes.iter().any(is_given_up)
        {
            cx.server.stats.gateway.timeouts.fetch_add(1, Ordering::Relaxed);
        }
        with(Outcome::Wait).into_iter().collect()
    }

    fn outcomes(&mut self, cx: &Context<'_>, incident: &Incident<'_>) -> Vec<Outcome> {
        let &Incident { event, parts, node, refusal } = incident;
        let is_movable = |&index: &usize| self.round.parts[index].target == Target::Any;
        let has_other_node = event != Event::Unavailable
            || (parts.iter().any(is_movable) && refusal.node.is_some_and(|it| self.pass_over(it)));
        let has_effect = parts.iter().any(|&it| self.round.parts[it].traits.class.has_effect());
        let is_subscribed = self.link_of(node).is_some_and(|link| link.remote.is_subscribed());
        let outcome_of = |&index: &usize| {
            let part = &self.round.parts[index];
            let can_move = part.target == Target::Any && has_other_node;
            let situation = Situation {
                contains_outages: self.contains_outages,
                is_patient: event == Event::Silent && self.is_patient(cx, index),
                can_move,
                // The later writes of a read's slot are on the same link, or are still unsent.
                can_repeat: !part.is_repeated && (can_move || !has_effect),
                can_spare_link: !is_subscribed || self.restores_subscriptions(),
            };
            outcome(part.traits.class, event, situation)
        };
        parts.iter().map(outcome_of).collect()
    }

    fn reply_unknown(&mut self, cx: &Context<'_>, incident: &Incident<'_>, parts: &[usize]) {
        if parts.is_empty() {
            return;
        }
        self.burst_has_effect = true;
        let link = self.links.find_mut(incident.node);
        if let Some(link) =
            link.filter(|_| parts.iter().any(|&it| self.round.parts[it].traits.may_write))
        {
            link.remote.has_written = true;
            link.remote.acks = Some(0);
            self.modes.wait_limit.note_write();
        }
        let reason = &incident.refusal.reason;
        let text =
            format!("NOACK The request may have run, but its shard has not replied ({reason})");
        self.reply_error(cx, parts, &text);
    }

    fn reply_failed(&mut self, cx: &Context<'_>, incident: &Incident<'_>, parts: &[usize]) {
        if parts.is_empty() {
            return;
        }
        let reason = &incident.refusal.reason;
        let is_early = incident.refusal.is_outage()
            && cx.settings.outage_timeout() < cx.settings.gateway_timeout;
        let setting = if is_early { "gateway-outage-timeout" } else { "gateway-timeout" };
        let text = match incident.event {
            Event::Unavailable => format!(
                "LOADING The request has not run, because a shard was unavailable for {setting} \
                 ({reason}). Try again, or run redpoll cluster check"
            ),
            _ => format!("LOADING The shard of this read has not replied ({reason}). Try again"),
        };
        let classes = parts.iter().map(|&index| self.round.parts[index].traits.class);
        match self.is_resending_unsafe(classes) {
            true => self.reply_error(cx, parts, &without_effect(&text)),
            false => self.reply_error(cx, parts, &text),
        }
    }

    pub(super) fn reply_error(&mut self, cx: &Context<'_>, indexes: &[usize], text: &str) {
        let parts = &self.round.parts;
        let requests = indexes.chunk_by(|&one, &other| parts[one].request == parts[other].request);
        requests.for_each(|_| cx.count_error(text));
        if self.round.effect == Some(Effect::Watch) {
            self.modes.fail_watch();
        }
        let error = encode_error(text);
        indexes.iter().for_each(|&index| self.round.answer(index, &error, &mut self.out));
    }

    /// Whether a library could repeat an effect if it sent its pipeline again, after the failure of
    /// unfinished parts with these classes. Input that is not planned yet may contain a write.
    fn is_resending_unsafe(&self, failed: impl Iterator<Item = Class>) -> bool {
        self.burst_has_effect
            || self.round.open_effects() > failed.filter(|it| it.has_effect()).count()
            || self.has_unplanned_input()
    }

    /// Replies to a part that its node has rejected with NOREPLICAS. Libraries take that error,
    /// like LOADING, for the refusal of a whole pipeline.
    #[cold]
    pub(super) fn relay_lack_of_replicas(&mut self, index: usize, reply: &[u8]) {
        if !self.is_resending_unsafe([self.round.parts[index].traits.class].into_iter()) {
            return self.deliver(index, reply);
        }
        self.round.own_noacks += 1;
        let cause = String::from_utf8_lossy(reply[1..].trim_ascii_end());
        self.deliver(index, &encode_error(&without_effect(&cause)));
    }
}

/// The error that replaces one after which a library would send its whole pipeline again.
fn without_effect(error: &str) -> String {
    let cause = error.split_once(' ').map_or(error, |it| it.1);
    format!("{NO_EFFECT}{BURST_NOTICE}{cause}")
}

fn encode_error(text: &str) -> Vec<u8> {
    let mut out = Encoder::default();
    out.error(text);
    out.into_bytes()
}
