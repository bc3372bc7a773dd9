//! Mutual challenge and response for `cluster-secret`: a state machine without I/O.
//!
//! The exchange precedes the first frame of a link. Every message has a fixed length:
//!
//! | from | bytes | contents |
//! |---|---|---|
//! | dialer | 52 | its hello: `RPs1`, the random ID of its process (16), a nonce (32) |
//! | acceptor | 52 | its hello |
//! | dialer | 32 | HMAC-SHA256(secret, `D`, the dialer's hello, the acceptor's hello) |
//! | acceptor | 32 | HMAC-SHA256(secret, `A`, the dialer's hello, the acceptor's hello) |
//!
//! - A proof covers the verifier's fresh nonce, so a recorded proof is useless.
//! - The role's letter keeps a proof from being sent back as the other side's.
//! - A process refuses its own ID, so its outbound link cannot be looped to its own bus port.
//! - A gateway's link has `RPg1` in its hellos, so its proofs are useless on the bus.
//! - The acceptor proves last, so a connecting stranger gets nothing to test guesses against.

use aws_lc_rs::hmac;

use super::Secret;
use crate::base::ReplId;

/// The first bytes of a hello. Frames begin with `RCmb`.
pub const SIGNATURE: [u8; 4] = *b"RPs1";
const HELLO_LEN: usize = SIGNATURE.len() + size_of::<ProcessId>() + size_of::<Nonce>();
const PROOF_LEN: usize = 32;

/// The random ID by which a process recognizes a connection to itself.
pub type ProcessId = [u8; 16];
/// An unpredictable value that the driver draws for each connection.
pub type Nonce = [u8; 32];

/// The kind of link that an exchange opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Bus,
    Gateway,
}

/// Unpredictable bytes for a driver, or `None` if the system has none.
#[must_use]
pub fn random<const N: usize>() -> Option<[u8; N]> {
    let mut bytes = [0; N];
    // AWS-LC's generator would first gather entropy for 80 ms of CPU time, on the control thread.
    getrandom::fill(&mut bytes).ok().map(|()| bytes)
}

/// The ID of the process with this run ID.
#[must_use]
pub fn process_id(run_id: ReplId) -> ProcessId {
    let text = run_id.to_text();
    std::array::from_fn(|at| text[at])
}

/// The reason why an exchange failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    #[error("the peer did not offer to prove cluster-secret")]
    NoHello,
    #[error("the connection leads back to this node")]
    OwnProcess,
    #[error("the peer has a different cluster-secret")]
    WrongSecret,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Dialer,
    Acceptor,
}

/// One end of an exchange that waits for the peer's next message.
#[derive(Debug)]
pub struct Exchange {
    role: Role,
    /// The secrets that the peer may prove. A dialer has one.
    secrets: Vec<Secret>,
    hello: Vec<u8>,
    peer_hello: Option<Vec<u8>>,
}

/// The state after a message.
#[derive(Debug)]
pub enum Progress {
    Waiting(Exchange),
    /// The peer knows this secret. Frames follow.
    Proved(Secret),
}

impl Exchange {
    /// Starts the dialer's end, and appends its hello to `out`.
    pub fn dial(
        purpose: Purpose,
        secret: Secret,
        process: &ProcessId,
        nonce: &Nonce,
        out: &mut Vec<u8>,
    ) -> Exchange {
        let exchange = Exchange::new(purpose, Role::Dialer, vec![secret], process, nonce);
        out.extend_from_slice(&exchange.hello);
        exchange
    }

    /// Starts the acceptor's end.
    #[must_use]
    pub fn accept(
        purpose: Purpose,
        secrets: Vec<Secret>,
        process: &ProcessId,
        nonce: &Nonce,
    ) -> Exchange {
        Exchange::new(purpose, Role::Acceptor, secrets, process, nonce)
    }

    fn new(
        purpose: Purpose,
        role: Role,
        secrets: Vec<Secret>,
        process: &ProcessId,
        nonce: &Nonce,
    ) -> Exchange {
        let signature = if purpose == Purpose::Bus { SIGNATURE } else { *b"RPg1" };
        let hello = [&signature[..], process, nonce].concat();
        Exchange { role, secrets, hello, peer_hello: None }
    }

    /// The length of the peer's next message.
    #[must_use]
    pub fn awaited_len(&self) -> usize {
        if self.peer_hello.is_none() { HELLO_LEN } else { PROOF_LEN }
    }

    /// Processes the peer's next message, and appends the answer, if any, to `out`.
    ///
    /// # Errors
    /// If the link must be closed. Nothing was appended.
    pub fn step(mut self, message: &[u8], out: &mut Vec<u8>) -> Result<Progress, ProofError> {
        let Some(peer_hello) = &self.peer_hello else {
            self.check_hello(message)?;
            match self.role {
                Role::Acceptor => out.extend_from_slice(&self.hello),
                Role::Dialer => self.secrets.iter().for_each(|it| self.prove(it, message, out)),
            }
            self.peer_hello = Some(message.to_vec());
            return Ok(Progress::Waiting(self));
        };
        let peer = if self.role == Role::Dialer { Role::Acceptor } else { Role::Dialer };
        let signed = self.transcript(peer, peer_hello);
        let is_proved = |secret: &&Secret| hmac::verify(&key(secret), &signed, message).is_ok();
        let secret = self.secrets.iter().find(is_proved).ok_or(ProofError::WrongSecret)?;
        if self.role == Role::Acceptor {
            self.prove(secret, peer_hello, out);
        }
        Ok(Progress::Proved(secret.clone()))
    }

    fn check_hello(&self, hello: &[u8]) -> Result<(), ProofError> {
        if hello.len() != HELLO_LEN || !hello.starts_with(&self.hello[..SIGNATURE.len()]) {
            return Err(ProofError::NoHello);
        }
        let is_own = hello.starts_with(&self.hello[..HELLO_LEN - size_of::<Nonce>()]);
        if is_own { Err(ProofError::OwnProcess) } else { Ok(()) }
    }

    fn prove(&self, secret: &Secret, peer_hello: &[u8], out: &mut Vec<u8>) {
        let proof = hmac::sign(&key(secret), &self.transcript(self.role, peer_hello));
        out.extend_from_slice(proof.as_ref());
    }

    /// The bytes that the proof of `prover` covers.
    fn transcript(&self, prover: Role, peer_hello: &[u8]) -> Vec<u8> {
        let letter: &[u8] = if prover == Role::Dialer { b"D" } else { b"A" };
        match self.role {
            Role::Dialer => [letter, &self.hello, peer_hello].concat(),
            Role::Acceptor => [letter, peer_hello, &self.hello].concat(),
        }
    }
}

fn key(secret: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &secret.0)
}
