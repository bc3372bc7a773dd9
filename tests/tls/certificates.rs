//! The certificates and keys that are accepted, and those that are refused.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, LazyLock};

use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use support::{Kind, eventually, is_usual_reference};

use crate::tls::pki::{CA, EXPIRED, FUTURE, LEAF, Pki, cli, connect, provider, tool};

/// The extension of a leaf that is itself a CA. Each of `ROWS` is tried with an ordinary leaf, and
/// with an unusual one: a CA, or an X.509 version 1 certificate.
const CA_LEAF: &str = "basicConstraints=CA:TRUE";
const V3: &str = "basicConstraints=CA:FALSE";
const POLICY: &str = "certificatePolicies=critical,1.2.3.4";

/// The CAs besides `ca`: name, issuer, extensions and options.
const AUTHORITIES: &[(&str, &str, &str, &str)] = &[
    ("other", "other", CA, ""),
    ("rsa", "rsa", CA, ""),
    ("p521", "p521", CA, ""),
    ("policy", "ca", "basicConstraints=CA:TRUE;certificatePolicies=critical,1.2.3.4", ""),
    ("old-root", "old-root", CA, EXPIRED),
    ("no-ca", "no-ca", V3, ""),
    ("self", "self", CA_LEAF, ""),
    ("self-old", "self-old", CA_LEAF, EXPIRED),
    ("short", "short", "basicConstraints=CA:TRUE,pathlen:0", ""),
    ("below-short", "short", CA, ""),
    ("mid", "ca", CA, ""),
    ("old-mid", "ca", CA, EXPIRED),
    ("leaf", "ca", V3, ""),
    ("v1", "ca", "", ""),
    ("no-signing", "ca", "basicConstraints=CA:TRUE;keyUsage=digitalSignature", ""),
    ("mail", "ca", "basicConstraints=CA:TRUE;extendedKeyUsage=emailProtection", ""),
    ("last", "ca", "basicConstraints=CA:TRUE,pathlen:0", ""),
    ("below-last", "last", CA, ""),
    ("narrow", "ca", "basicConstraints=CA:TRUE;nameConstraints=permitted|DNS:a.example", ""),
    ("barred", "barred", "basicConstraints=CA:TRUE;nameConstraints=excluded|DNS:b.example", ""),
];

/// A leaf to issue: its issuer, further extensions and options; the intermediates that it sends;
/// the verifier's CA file; and a part of the reason for its refusal, if any.
type Row = (&'static str, &'static str, &'static str, &'static str, &'static str, &'static str);

const ROWS: &[Row] = &[
    ("ca", "", "", "", "ca", ""),
    ("ca", "extendedKeyUsage=serverAuth,clientAuth", "", "", "other ca", ""),
    ("rsa", "", "", "", "rsa", ""),
    ("mid", "", "", "mid", "ca", ""),
    ("mid", "", "", "", "mid ca", ""),
    ("last", "", "", "last", "ca", ""),
    ("ca", "", "-md sha512", "", "ca", ""),
    ("p521", "", "", "", "p521", ""),
    ("ca", POLICY, "", "", "ca", ""),
    ("policy", "", "", "policy", "ca", ""),
    ("ca", "", "-md sha512", "", "forged", "signature is invalid"),
    ("ca", POLICY, "", "", "forged", "signature is invalid"),
    ("leaf", POLICY, "", "leaf", "ca", "not a CA"),
    (
        "narrow",
        "subjectAltName=DNS:b.example;certificatePolicies=critical,1.2.3.4",
        "",
        "narrow",
        "ca",
        "refused",
    ),
    ("mid", "", "", "", "ca", "no trusted root"),
    ("mid", "", "", "mid", "mid", "no trusted root"),
    ("other", "", "", "other", "ca", "no trusted root"),
    ("ca", "", "", "", "forged", "signature is invalid"),
    ("ca", "", EXPIRED, "", "ca", "expired"),
    ("ca", "", FUTURE, "", "ca", "not valid yet"),
    ("old-root", "", "", "", "old-root", "expired"),
    ("old-mid", "", "", "", "old-mid ca", "expired"),
    ("rsa", "", "-md sha1", "", "rsa", "SHA-1"),
    ("no-ca", "", "", "", "no-ca", "not a CA"),
    ("leaf", "", "", "leaf", "ca", "refused"),
    ("v1", "", "", "v1", "ca", "refused"),
    ("no-signing", "", "", "no-signing", "ca", "not a CA"),
    ("mail", "", "", "mail", "ca", "key usage"),
    ("below-last", "", "", "below-last last", "ca", "refused"),
    ("below-short", "", "", "below-short", "short", "longer than"),
    ("narrow", "subjectAltName=DNS:b.example", "", "narrow", "ca", "refused"),
    ("ca", "1.2.3.4=critical,ASN1:NULL", "", "", "ca", "critical extension"),
    ("ca", "keyUsage=keyCertSign", "", "", "ca", "key usage"),
    ("ca", "extendedKeyUsage=codeSigning", "", "", "ca", "key usage"),
];

/// A peer's chain and key, the verifier's CA file, and the reasons to refuse the peer as a client
/// and as a server.
struct Case {
    chain: String,
    key: String,
    trusted: &'static str,
    refusals: [&'static str; 2],
}

static CASES: LazyLock<(Pki, Vec<Case>)> = LazyLock::new(|| {
    let pki = Pki::new();
    pki.openssl("genrsa -out rsa.key 2048");
    pki.openssl("ecparam -name secp521r1 -genkey -out p521.key");
    pki.openssl("genrsa -out small.key 1024");
    pki.issue("node", "ca", LEAF, "");
    for (name, issuer, extensions, options) in AUTHORITIES {
        pki.issue(name, issuer, extensions, options);
    }
    pki.write("forged.key", pki.read("other.key"));
    pki.issue("forged", "forged", &format!("{CA};subjectKeyIdentifier=none"), "-subj /CN=ca");
    let mut cases = Vec::new();
    for (index, (issuer, more, options, sent, trusted, refusal)) in ROWS.iter().enumerate() {
        let unusual = if more.is_empty() { "" } else { CA_LEAF };
        for (kind, base) in [("usual", V3), ("unusual", unusual)] {
            let name = format!("{kind}{index}");
            let extensions = format!("{base};{more}");
            pki.write(&format!("{name}.key"), pki.read("node.key"));
            pki.issue(&name, issuer, extensions.trim_matches(';'), options);
            let chain = format!("{name} {sent}").trim().to_owned();
            cases.push(Case { chain, key: "node".into(), trusted, refusals: [refusal; 2] });
        }
    }
    for (name, extensions) in [
        ("small", V3),
        ("ca-leaf", CA_LEAF),
        ("server", "extendedKeyUsage=serverAuth"),
        ("client", "basicConstraints=CA:TRUE;extendedKeyUsage=clientAuth"),
        ("ns-server", "keyUsage=digitalSignature,keyEncipherment;nsCertType=server"),
        ("ns-client", "keyUsage=digitalSignature,keyEncipherment;nsCertType=client"),
    ] {
        pki.issue(name, "ca", extensions, "");
    }
    // Without SANs, name constraints apply to the common name.
    for (name, issuer, trusted, refusal) in [
        ("n.a.example", "narrow", "ca", ""),
        ("one-label", "narrow", "ca", ""),
        ("na.example", "narrow", "ca", "name constraints"),
        ("n.c.example", "barred", "barred", ""),
        ("n.b.example", "barred", "barred", "name constraints"),
    ] {
        pki.issue(name, issuer, V3, "");
        let chain = format!("{name} {issuer}");
        cases.push(Case { chain, key: name.into(), trusted, refusals: [refusal; 2] });
    }
    for (chain, key, trusted, refusals) in [
        ("ca-leaf", "ca-leaf", "ca", ["", ""]),
        ("self", "self", "self", ["", ""]),
        ("no-ca", "no-ca", "no-ca", ["", ""]),
        ("self", "self", "ca", ["no trusted root"; 2]),
        ("self-old", "self-old", "self-old", ["expired"; 2]),
        ("small", "rsa", "ca", ["2048 bits"; 2]),
        ("v1", "other", "ca", ["signature is invalid"; 2]),
        ("leaf", "other", "ca", ["signature is invalid"; 2]),
        ("server", "server", "ca", ["key usage", ""]),
        ("client", "client", "ca", ["", "key usage"]),
        ("ns-server", "ns-server", "ca", ["key usage", ""]),
        ("ns-client", "ns-client", "ca", ["", "key usage"]),
    ] {
        cases.push(Case { chain: chain.into(), key: key.into(), trusted, refusals });
    }
    (pki, cases)
});

#[test]
#[ignore = "slow"]
fn server_accepts_the_same_client_certificates_as_redis() {
    let (pki, cases) = &*CASES;
    let mut wrong = Vec::new();
    for kind in [Kind::Redpoll, Kind::Redis] {
        if kind == Kind::Redis && !(kind.is_installed() && is_usual_reference()) {
            continue;
        }
        let (server, port) = pki.serve(kind, "node", "");
        let mut admin = server.client();
        for Case { chain, key, trusted, refusals } in cases {
            let file = pki.bundle("for-clients.pem", trusted);
            assert!(admin.call(&["CONFIG", "SET", "tls-ca-cert-file", &file]).is_ok(), "{trusted}");
            for version in [&TLS12, &TLS13] {
                let result =
                    connect(port, &pki.client_config(Some(pki.identity(chain, key)), version));
                if result.is_ok() != refusals[0].is_empty() {
                    wrong.push(format!("{kind:?} {version:?} {chain}: {:?}", result.err()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Runs the tool against a server that presents `identity`, and answers "reached" to any command.
fn dial(identity: Arc<SingleCertAndKey>, is_tls12: bool, options: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[if is_tls12 { &TLS12 } else { &TLS13 }])
        .expect("a known version")
        .with_no_client_auth()
        .with_cert_resolver(identity);
    std::thread::spawn(move || {
        let connection = ServerConnection::new(Arc::new(config)).expect("a connection");
        let mut stream = StreamOwned::new(connection, listener.accept()?.0);
        stream.read_exact(&mut [0])?;
        // The tool ignores an error reply to its first command, CLIENT INTERNAL-ADDRESSES.
        stream.write_all(&b"-ERR reached\r\n".repeat(2))?;
        stream.read_to_end(&mut Vec::new())
    });
    tool(&format!("info {address} {options}")).1
}

#[test]
#[ignore = "slow"]
fn client_names_the_reason_for_each_refused_server_certificate() {
    let (pki, cases) = &*CASES;
    let mut wrong = Vec::new();
    for (index, Case { chain, key, trusted, refusals }) in cases.iter().enumerate() {
        let options = format!("--skip-name-check --cacert {}", pki.bundle("for-tool.pem", trusted));
        let output = dial(pki.identity(chain, key), index % 2 == 0, &options);
        if !output.contains(if refusals[1].is_empty() { "ERR reached" } else { refusals[1] })
            || (output.contains("ERR reached") && !refusals[1].is_empty())
        {
            wrong.push(format!("{chain}: {output}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(dial(pki.identity("self-old", "self-old"), false, "--insecure").contains("reached"));
    assert!(dial(pki.identity("self", "other"), false, "--insecure").contains("signature"));
}

#[test]
#[ignore = "needs openssl"]
fn search_for_a_chain_is_bounded() {
    let pki = Pki::new();
    // Two CAs have issued each other, and ten copies of both form countless chains.
    pki.issue("twin", "ca", CA, "");
    pki.issue("other", "twin", CA, "");
    pki.write("back.key", pki.read("twin.key"));
    pki.issue("back", "other", CA, "-subj /CN=twin");
    pki.issue("leaf", "twin", LEAF, "");
    let chain = format!("leaf{}", " back other".repeat(10));
    let output = dial(pki.identity(&chain, "leaf"), false, &pki.client_options("leaf"));
    assert!(output.contains("too long"), "{output}");
}

#[test]
#[ignore = "needs an idle machine"]
fn server_loads_every_common_key_format() {
    // Unoptimized, scrypt takes a large part of the server's time limit for reading a key.
    support::run_alone();
    let pki = Pki::new();
    pki.issue("node", "ca", "", "");
    let (server, port) = pki.serve(Kind::Redpoll, "node", "--tls-auto-reload-interval 0");
    let mut admin = server.client();
    let pair = pki.path("own");
    let set = format!("CONFIG SET tls-cert-file {pair}.crt tls-key-file {pair}.key");
    let encrypt = "pkcs8 -topk8 -in node.key -passout pass:sesame";
    let convert = "convert the key with `openssl pkcs8 -topk8";
    for (make, passphrase, refusal) in [
        ("genrsa -traditional", "", ""),
        ("genpkey -algorithm ED25519", "", ""),
        ("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384", "sesame", ""),
        ("ecparam -name prime256v1 -genkey", "", ""),
        (&format!("{encrypt} -v2 aes-256-cbc"), "sesame", ""),
        (&format!("{encrypt} -v2 des3"), "sesame", ""),
        (&format!("{encrypt} -scrypt"), "sesame", ""),
        (encrypt, "", "no passphrase is set"),
        (encrypt, "not-sesame", "the passphrase is wrong"),
        (&format!("{encrypt} -v1 PBE-SHA1-3DES"), "sesame", convert),
        ("ec -in node.key -aes256 -passout pass:sesame", "sesame", convert),
        ("ecparam -name secp521r1 -genkey", "", ""),
        ("ecparam -name secp256k1 -genkey", "", "P-256, P-384 or P-521"),
    ] {
        pki.openssl(&format!("{make} -out own.key"));
        pki.openssl("req -new -key own.key -passin pass:sesame -subj /CN=own -out request");
        pki.openssl("x509 -req -in request -CA ca.crt -CAkey ca.key -out own.crt");
        let logged = server.log().len();
        let args: Vec<&str> = set.split(' ').chain(["tls-key-file-pass", passphrase]).collect();
        assert_eq!(admin.call(&args).is_ok(), refusal.is_empty(), "{make}: {}", server.log());
        eventually(refusal, || server.log()[logged..].contains(refusal));
        assert_eq!(
            cli(&format!("-p {port} {} PING", pki.client_options("node"))),
            "PONG",
            "{make}"
        );
    }
    assert!(!server.log().contains("sesame"));
}

#[test]
#[ignore = "needs openssl"]
fn server_loads_byte_order_marks_and_every_encoding_of_an_ec_key() {
    let pki = Pki::new();
    pki.issue("node", "ca", LEAF, "");
    let (server, port) = pki.serve(Kind::Redpoll, "node", "");
    pki.openssl("ec -in node.key -out plain.key");
    pki.openssl("ec -in node.key -no_public -out private.key");
    pki.openssl("ec -in node.key -conv_form compressed -out compressed.key");
    for (setting, files) in [
        ("tls-cert-file", &["node.crt"][..]),
        ("tls-ca-cert-file", &["node.crt", "ca.crt"]),
        ("tls-key-file", &["plain.key"]),
        ("tls-key-file", &["private.key"]),
        ("tls-key-file", &["compressed.key"]),
    ] {
        let marked: Vec<_> = files.iter().map(|it| format!("\u{feff}{}", pki.read(it))).collect();
        pki.write(setting, marked.concat());
        let reply = server.client().call(&["CONFIG", "SET", setting, &pki.path(setting)]);
        assert!(reply.is_ok(), "{files:?}: {}", server.log());
        assert_eq!(cli(&format!("-p {port} {} PING", pki.client_options("node"))), "PONG");
    }
}

#[test]
#[ignore = "needs openssl"]
fn trusted_certificate_counts_only_if_its_settings_permit_tls() {
    let pki = Pki::new();
    pki.issue("node", "ca", LEAF, "");
    pki.issue("other", "other", CA, "");
    let (server, port) = pki.serve(Kind::Redpoll, "node", "");
    for (settings, is_trusted) in [
        ("", true),
        ("-setalias name -addreject emailProtection", true),
        ("-addtrust serverAuth -addtrust clientAuth", true),
        ("-addtrust anyExtendedKeyUsage", true),
        ("-addtrust serverAuth", false),
        ("-addtrust anyExtendedKeyUsage -addreject clientAuth", false),
        ("-addreject anyExtendedKeyUsage", false),
    ] {
        pki.openssl(&format!("x509 -in ca.crt -trustout {settings} -out trusted.crt"));
        let set = |file: &str| server.client().call(&["CONFIG", "SET", "tls-ca-cert-file", file]);
        assert_eq!(set(&pki.path("trusted.crt")).is_ok(), is_trusted, "{settings}");
        assert!(set(&pki.bundle("bundle.pem", "other trusted")).is_ok(), "{settings}");
        let config = pki.client_config(Some(pki.identity("node", "node")), &TLS13);
        assert_eq!(connect(port, &config).is_ok(), is_trusted, "{settings}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn ca_directory_with_hashed_names_trusts_only_those() {
    let pki = Pki::new();
    pki.issue("node", "ca", LEAF, "");
    pki.issue("other", "other", CA, "");
    let (server, port) = pki.serve(Kind::Redpoll, "node", "");
    let directory = pki.path("cas");
    std::fs::create_dir_all(pki.path("cas/subdirectory")).expect("a directory");
    let set = ["CONFIG", "SET", "tls-ca-cert-file", "", "tls-ca-cert-dir", &directory];
    assert!(server.client().call(&set).is_error(), "the directory is empty");
    pki.issue("guest", "other", LEAF, "");
    let accepted = || {
        assert!(server.client().call(&set).is_ok());
        let config = |name| pki.client_config(Some(pki.identity(name, name)), &TLS13);
        ["node", "guest"].map(|name| connect(port, &config(name)).is_ok())
    };
    pki.bundle("cas/ca.pem", "ca");
    pki.write("cas/README", "not a certificate");
    assert_eq!(accepted(), [true, false]);
    pki.openssl("rehash cas");
    pki.bundle("cas/other.pem", "other");
    assert_eq!(accepted(), [true, false]);
    pki.openssl("rehash cas");
    assert_eq!(accepted(), [true, true]);
}
