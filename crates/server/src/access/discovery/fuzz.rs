//! Fuzzes what a provider sends and what a node stores: no insecure URL is followed, and no key accepts a forged JWT.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use corndogs_fuzzing::fuzz_target;
use jsonwebtoken::{Algorithm, Header, Validation, decode};
use serde_json::{Value, json};

use super::state::{KeySet, KeyState};
use super::stored;
use super::tests::{key_set, source};

const ISSUER: &str = "https://login.example";

fuzz_target!(
    /// A discovery document, a key set or a stored copy; each input is tried as all three.
    issuer_documents,
    4000,
    seeds,
    run
);

fn run(bytes: &[u8]) {
    let source = source(ISSUER);
    match source.keys_url_in(bytes, &source.first_url().unwrap()) {
        Ok(url) => assert!(url.uses_tls() && !url.is_loopback()),
        Err(why) => assert!(why.len() < 3000 && !why.contains(char::is_control)),
    }
    let sets = [
        KeySet::parse(bytes.to_vec().into(), 0).ok(),
        stored::decode(bytes, &source),
    ];
    for set in sets.into_iter().flatten() {
        let mut state = KeyState::default();
        state.restore(set);
        let keys = state.keys(0).unwrap_or_default();
        for (algorithm, bytes) in [
            (Algorithm::EdDSA, 64),
            (Algorithm::ES256, 64),
            (Algorithm::RS256, 256),
        ] {
            let signature = "Q".repeat(usize::div_ceil(bytes * 4, 3));
            let mut rules = Validation::new(algorithm);
            rules.required_spec_claims.clear();
            let header = Header::new(algorithm);
            let token = format!(
                "{}.e30.{signature}",
                URL_SAFE_NO_PAD.encode(json!(header).to_string())
            );
            assert!(
                keys.candidates(&header)
                    .all(|key| decode::<Value>(&token, key, &rules).is_err())
            );
        }
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let coordinate = "B".repeat(42) + "A";
    let texts = [
        json!({"issuer": ISSUER, "jwks_uri": "https://keys.example:8443/k?v=1"}).to_string(),
        json!({"source": stored::source_hash(&source(ISSUER)), "downloaded_ns": 1, "set": key_set(&["a"])})
            .to_string(),
        json!({"keys": [
            {"kty": "RSA", "alg": "RS256", "use": "sig", "n": "x".repeat(341) + "w", "e": "AQAB"},
            {"kty": "EC", "crv": "P-256", "x": coordinate, "y": coordinate},
            {"kty": "oct", "k": "AQAB"},
        ]})
        .to_string(),
    ];
    texts.map(String::into_bytes).into()
}
