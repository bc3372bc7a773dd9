//! The part of a request for all slots that covers one [scope](crate::commands::gateway::scope).

use super::part::{Payload, Scoped, Target};
use crate::commands::gateway::scope::Scope;
use crate::resp::{encode_command, scanner};

/// The parts that must follow one whose node has served only some slots of its scope.
pub(super) type Rest = Vec<(Target, Payload)>;

impl Scoped {
    pub fn part(scope: &Scope, request: &[u8]) -> (Target, Payload) {
        let scoped = Scoped { hint: hint_of(&scope.encode()), request: request.to_vec() };
        (Target::Slot(scope.first_slot()), Payload::Scoped(Box::new(scoped)))
    }

    /// Takes the node's reply, and returns the command's own reply and the further parts. This part
    /// keeps only the served slots, because a read may be repeated.
    pub fn settle<'a>(&mut self, frame: &'a [u8]) -> (&'a [u8], Rest) {
        if !(frame.starts_with(b"*") && scanner::body(frame).starts_with(b"*")) {
            return (frame, Rest::new());
        }
        let mut pair = scanner::elements(frame);
        let scopes = pair.next().unwrap_or_default();
        let mut scopes = scanner::elements(scopes).map(scanner::text);
        self.hint = hint_of(scopes.next().unwrap_or_default());
        let rest = scopes.map(|it| Scope::decode(it).map(|it| Scoped::part(&it, &self.request)));
        let settled = pair.next().zip(rest.collect());
        settled.unwrap_or((super::merge::UNEXPECTED, Rest::new()))
    }
}

fn hint_of(scope: &[u8]) -> Vec<u8> {
    encode_command(&[&b"PEER"[..], b"NARROW", b"SCOPE", scope])
}
