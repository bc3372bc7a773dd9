use super::proof::{Exchange, Progress, ProofError, Purpose};
use super::*;

fn secret(text: &str) -> Secret {
    Secret::new(text.as_bytes()).expect("not empty")
}

fn dialer(text: &str, nonce: u8) -> (Exchange, Vec<u8>) {
    let mut hello = Vec::new();
    (Exchange::dial(Purpose::Bus, secret(text), &[1; 16], &[nonce; 32], &mut hello), hello)
}

fn acceptor(texts: &[&str], nonce: u8) -> Exchange {
    Exchange::accept(
        Purpose::Bus,
        texts.iter().copied().map(secret).collect(),
        &[2; 16],
        &[nonce; 32],
    )
}

/// Passes a hello to one end. Returns that end and its answer.
fn greeted(exchange: Exchange, hello: &[u8]) -> (Exchange, Vec<u8>) {
    assert_eq!(exchange.awaited_len(), hello.len());
    let mut out = Vec::new();
    match exchange.step(hello, &mut out) {
        Ok(Progress::Waiting(exchange)) => (exchange, out),
        other => panic!("{other:?}"),
    }
}

/// Passes a last message to one end. Returns the proved secret and the answer.
fn finished(exchange: Exchange, message: &[u8]) -> Result<(Secret, Vec<u8>), ProofError> {
    let mut out = Vec::new();
    match exchange.step(message, &mut out) {
        Ok(Progress::Proved(secret)) => Ok((secret, out)),
        Ok(waiting) => panic!("{waiting:?}"),
        Err(error) => {
            assert!(out.is_empty(), "a refused peer gets no answer");
            Err(error)
        }
    }
}

/// Both ends after the hellos, and the dialer's proof.
fn halfway(dials: &str, accepts: &[&str], nonces: (u8, u8)) -> (Exchange, Exchange, Vec<u8>) {
    let (near, hello) = dialer(dials, nonces.0);
    let (far, hello) = greeted(acceptor(accepts, nonces.1), &hello);
    let (near, proof) = greeted(near, &hello);
    (near, far, proof)
}

#[test]
fn both_ends_prove_either_accepted_secret() {
    for text in ["current", "alternate"] {
        let (near, far, proof) = halfway(text, &["current", "alternate"], (3, 4));
        assert_eq!(far.awaited_len(), proof.len());
        let (proved, answer) = finished(far, &proof).expect("accepted");
        assert_eq!(proved, secret(text));
        assert_eq!(finished(near, &answer), Ok((secret(text), Vec::new())));
    }
}

#[test]
fn proof_has_the_documented_format() {
    // Computed with Python's `hmac` module.
    let (_, _, proof) = halfway("current", &["current"], (3, 4));
    let hex: Vec<String> = proof.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex.concat(), "34a7a3ef038205a6d2e740c404bac7a582d6979ab10217cf41a5c314ff9f67ae");
}

#[test]
fn other_secret_and_altered_proof_are_refused() {
    let (_, far, proof) = halfway("other", &["current", "alternate"], (3, 4));
    assert_eq!(finished(far, &proof), Err(ProofError::WrongSecret));
    for at in 0..32 {
        let (_, far, mut proof) = halfway("current", &["current"], (3, 4));
        proof[at] ^= 1;
        assert_eq!(finished(far, &proof), Err(ProofError::WrongSecret));
        let (_, far, proof) = halfway("current", &["current"], (3, 4));
        assert_eq!(finished(far, &proof[..at]), Err(ProofError::WrongSecret));
    }
}

#[test]
fn recorded_proof_fails_with_a_new_nonce() {
    let (_, far, proof) = halfway("current", &["current"], (3, 4));
    let (_, answer) = finished(far, &proof).expect("accepted");
    let (_, far, _) = halfway("current", &["current"], (3, 5));
    assert_eq!(finished(far, &proof), Err(ProofError::WrongSecret));
    let (near, _, _) = halfway("current", &["current"], (6, 4));
    assert_eq!(finished(near, &answer), Err(ProofError::WrongSecret));
}

#[test]
fn reflected_messages_are_refused() {
    let (near, _, proof) = halfway("current", &["current"], (3, 4));
    assert_eq!(finished(near, &proof), Err(ProofError::WrongSecret));
    let (near, hello) = dialer("current", 3);
    assert_eq!(finished(near, &hello), Err(ProofError::OwnProcess));
    let same_process = Exchange::accept(Purpose::Bus, vec![secret("current")], &[1; 16], &[9; 32]);
    assert_eq!(finished(same_process, &hello), Err(ProofError::OwnProcess));
}

#[test]
fn malformed_hello_is_refused() {
    let (_, hello) = dialer("current", 3);
    let frame = [b"RCmb", &hello[4..]].concat();
    for message in [&[][..], &hello[..51], &frame] {
        assert_eq!(finished(acceptor(&["current"], 4), message), Err(ProofError::NoHello));
    }
}

#[test]
fn debug_output_has_no_secret() {
    let (exchange, _) = dialer("current", 3);
    assert!(format!("{exchange:?}").contains("secrets: [(redacted)]"));
}

fn policy(own: &str, alternate: &str, is_secret_optional: bool) -> LinkPolicy {
    LinkPolicy {
        wanted: Protection { is_tls: false, secret: Secret::new(own.as_bytes()) },
        alternate: Secret::new(alternate.as_bytes()),
        is_secret_optional,
        allows_mixed_tls: false,
    }
}

#[test]
fn neighboring_rounds_allow_each_others_links_and_the_ends_do_not() {
    let tls = |is_tls, allows_mixed_tls| LinkPolicy {
        wanted: Protection { is_tls, secret: None },
        allows_mixed_tls,
        ..LinkPolicy::default()
    };
    let off = policy("", "", false);
    let one = policy("1", "", false);
    let two = policy("2", "", false);
    for rounds in [
        [tls(false, false), tls(false, true), tls(true, true), tls(true, false)],
        [off, policy("", "1", false), policy("1", "", true), one.clone()],
        [one, policy("1", "2", false), policy("2", "1", false), two],
    ] {
        for [one, next] in rounds.array_windows() {
            assert!(one.allows(&next.wanted) && next.allows(&one.wanted), "{one:?}, {next:?}");
        }
        assert!(!rounds[3].allows(&rounds[0].wanted), "{rounds:?}");
        assert!(!rounds[3].is_open_to_all());
    }
    assert!(tls(true, true).is_open_to_all() && policy("1", "", true).is_open_to_all());
}
