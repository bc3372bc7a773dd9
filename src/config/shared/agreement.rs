//! The protocol that changes the shared configuration: two rounds, as in Paxos, without I/O.
//!
//! The newest document contains every acknowledged change, because any two majorities overlap. A
//! proposal with a higher version reads from a node that has stored the change. A proposal with a
//! lower version is refused by a node that has promised the change's version.

use serde::{Deserialize, Serialize};

use super::{Document, LocalDeletions, Version};
use crate::base::NodeId;

/// A node's saved state. The driver saves a changed record before it answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub promised: Version,
    pub document: Document,
    /// No message carries these. They are saved so that a restart does not bring a user back.
    #[serde(default, skip_serializing_if = "LocalDeletions::is_empty")]
    pub deleted_here: LocalDeletions,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    Read,
    Promise(Version),
    Store(Document),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Document(Document),
    Stored,
    /// The node has already seen this version, which is at least the proposed one.
    Refused(Version),
}

impl Record {
    #[must_use]
    pub fn highest(&self) -> Version {
        self.promised.max(self.document.version)
    }

    pub fn answer(&mut self, message: Message) -> Answer {
        match message {
            Message::Read => {}
            Message::Promise(version) if version > self.highest() => self.promised = version,
            Message::Store(document) if document.version >= self.highest() => {
                self.document = document;
                return Answer::Stored;
            }
            _ => return Answer::Refused(self.highest()),
        }
        Answer::Document(self.document.clone())
    }

    /// Takes the document of another node of the cluster, if that is newer.
    pub fn copy(&mut self, document: Document) {
        if document.version > self.document.version {
            self.document = document;
        }
    }
}

/// One node's answer in a round, or the reason why it gave none.
#[derive(Clone, Debug)]
pub struct Voter {
    /// The node is marked FAIL, so the round may succeed without it.
    pub is_failed: bool,
    pub answer: Result<Answer, String>,
}

/// The reason why a round has failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoundError {
    #[error("another change is in progress")]
    Conflict,
    #[error("{0}")]
    Silent(String),
    #[error("most nodes are down")]
    Minority,
}

/// One change. Each attempt has a round of promises, and a round that stores the edited document.
#[derive(Debug, Default)]
pub struct Proposal {
    version: Version,
    /// The highest version in a refusal.
    seen: Version,
}

impl Proposal {
    /// Begins an attempt of the node `me`, which has the record `own`.
    pub fn begin(&mut self, me: NodeId, own: &Record) -> Message {
        let highest = own.highest().max(self.seen).max(self.version);
        self.version = Version(highest.0.saturating_add(1), me);
        Message::Promise(self.version)
    }

    /// Ends a round. After the promises, it returns the document to edit and store.
    ///
    /// # Errors
    /// If a node refused, a node that is not marked FAIL did not answer, or no majority agreed.
    pub fn end_round(&mut self, voters: Vec<Voter>) -> Result<Document, RoundError> {
        let mut newest = Record::default();
        let mut agreed = 0;
        let mut failure = None;
        let majority = voters.len() / 2 + 1;
        for Voter { is_failed, answer } in voters {
            match answer {
                Ok(Answer::Document(document)) => {
                    newest.copy(document);
                    agreed += 1;
                }
                Ok(Answer::Stored) => agreed += 1,
                Ok(Answer::Refused(version)) => {
                    self.seen = self.seen.max(version);
                    failure = Some(RoundError::Conflict);
                }
                Err(_) if is_failed => {}
                Err(reason) => failure = Some(RoundError::Silent(reason)),
            }
        }
        let failure = failure.or((agreed < majority).then_some(RoundError::Minority));
        newest.document.version = self.version;
        failure.map_or(Ok(newest.document), Err)
    }
}
