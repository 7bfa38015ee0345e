//! Tests valid and invalid JSON web tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::*;
use crate::access::issuer_entry::KeysEntry;
use crate::access::jwt::Keys;
use crate::access::keys::IssuerKeys;
use crate::clock;
use crate::reload::{NamedFile, Reloadable};

const ISSUER: &str = "https://issuer.example";

/// An issuer's key, and the set that publishes it.
struct Signer {
    id: &'static str,
    pkcs8: Vec<u8>,
}

impl Signer {
    fn new(id: &'static str) -> Self {
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&ring::rand::SystemRandom::new()).unwrap();
        Self {
            id,
            pkcs8: pkcs8.as_ref().to_vec(),
        }
    }

    fn public_jwk(&self) -> Value {
        let pair = Ed25519KeyPair::from_pkcs8(&self.pkcs8).unwrap();
        let x = URL_SAFE_NO_PAD.encode(pair.public_key());
        json!({"kty": "OKP", "crv": "Ed25519", "kid": self.id, "use": "sig", "x": x})
    }

    fn sign(&self, claims: &Value) -> String {
        self.sign_with_header(
            &json!({"typ": "JWT", "alg": "EdDSA", "kid": self.id}),
            claims,
        )
    }

    fn sign_with_header(&self, header: &Value, claims: &Value) -> String {
        let pair = Ed25519KeyPair::from_pkcs8(&self.pkcs8).unwrap();
        encode(header, claims, |message| pair.sign(message))
    }
}

fn encode<S: AsRef<[u8]>>(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> S) -> String {
    let message = [header, claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = URL_SAFE_NO_PAD.encode(sign(message.as_bytes()));
    format!("{message}.{signature}")
}

fn rules(published: &Value) -> AccessRules {
    let text = format!(
        "[[issuer]]\nname = {ISSUER:?}\naudience = \"corndogs\"\nkeys = \"keys.json\"\n\
         [[caller]]\nname = \"ops\"\nclaims = [{{ iss = {ISSUER:?}, groups = \"ops\" }}]\nmay = [{{ roles = [\"operate\"], queues = [\"*\"] }}]\n\
         [[caller]]\nname = \"mailer\"\nclaims = [{{ iss = {ISSUER:?}, sub = \"mail\" }}]\nmay = [{{ roles = [\"work\"], queues = [\"mail\"] }}]\n"
    );
    parse(&text, published).unwrap()
}

fn parse(text: &str, published: &Value) -> Result<AccessRules, String> {
    let set = published.to_string();
    let keys = |_: KeysEntry| {
        let file = tempfile::NamedTempFile::new().unwrap();
        let named = NamedFile {
            origin: "keys".into(),
            path: file.path().into(),
        };
        let set = set.clone();
        let loaded = Reloadable::load("keys", vec![named], move |_| {
            Ok(IssuerKeys::parse(set.as_bytes()).unwrap())
        });
        Ok(Keys::File(loaded.unwrap()))
    };
    rules_file::parse(text, &keys, &|_| unreachable!("it has no token files"))
}

fn claims(change: impl FnOnce(&mut Value)) -> Value {
    let now_s = clock::wall_ns() / 1_000_000_000;
    let mut claims = json!({
        "iss": ISSUER, "aud": ["corndogs", "other"], "sub": "jane", "groups": ["dev", "ops"], "exp": now_s + 600, "nbf": now_s - 5,
    });
    change(&mut claims);
    claims
}

#[test]
fn nbf_before_1970_is_accepted() {
    let signer = Signer::new("a");
    let rules = rules(&json!({"keys": [signer.public_jwk()]}));
    let token = signer.sign(&claims(|all| all["nbf"] = json!(-62_135_596_800_i64)));
    authenticate_remote(&rules, Some(&format!("Bearer {token}"))).unwrap();
}

#[test]
fn claims_decide_who_it_is() {
    let signer = Signer::new("a");
    let rules = rules(&json!({"keys": [{"kty": "new"}, signer.public_jwk()]}));
    let shows = |claims: Value| {
        authenticate_remote(&rules, Some(&format!("Bearer {}", signer.sign(&claims))))
    };
    let jane = shows(claims(|_| {})).unwrap();
    assert_eq!(jane.full_name().as_deref(), Some("ops (jane)"));
    assert!(jane.has_role(&[Role::Operate], RoleScope::AllQueues));
    let left = jane.expires_at.unwrap() - clock::monotonic();
    assert!((590..=600).contains(&left.as_secs()), "{left:?}");
    let mailer = shows(claims(|all| {
        all["groups"] = json!([]);
        all["sub"] = json!("mail");
    }));
    assert_eq!(mailer.unwrap().name(), Some("mailer"));
    let nobody = shows(claims(|all| all["groups"] = json!("dev"))).unwrap_err();
    let subject = "jane".to_owned();
    assert_eq!(nobody, AccessDenied::UnknownSubject { subject });
}

#[test]
fn a_wrong_token_is_refused_with_its_reason() {
    let signer = Signer::new("a");
    let published = signer.public_jwk();
    let known = rules(&json!({"keys": [&published]}));
    let refused =
        |token: &str| authenticate_remote(&known, Some(&format!("Bearer {token}"))).unwrap_err();
    let now_s = clock::wall_ns() / 1_000_000_000;
    for (change, why) in [
        (json!({"exp": now_s - 60}), "it has expired"),
        (json!({"nbf": now_s + 60}), "it is not valid yet"),
        (
            json!({"nbf": "tomorrow"}),
            "the claims exp and nbf must be numbers",
        ),
        (
            json!({"exp": null}),
            "it must have the claims exp, iss and aud",
        ),
        (json!({"aud": "other"}), "its audience (aud) does not match"),
        (
            json!({"iss": "https://other.example"}),
            "its issuer is not listed in the access file",
        ),
    ] {
        let claims = claims(|all| {
            let change = change.as_object().unwrap().clone();
            all.as_object_mut().unwrap().extend(change);
        });
        assert_eq!(refused(&signer.sign(&claims)), AccessDenied::BadJwt { why });
    }
    // Another key with the same id, a key that was rotated out, and a signature forged from the public key.
    let right = claims(|_| {});
    let why = "its signature does not match any of the issuer's keys";
    for other in [Signer::new("a"), Signer::new("b")] {
        assert_eq!(refused(&other.sign(&right)), AccessDenied::BadJwt { why });
    }
    let public = URL_SAFE_NO_PAD
        .decode(published["x"].as_str().unwrap())
        .unwrap();
    let secret = hmac::Key::new(hmac::HMAC_SHA256, &public);
    let hmac = encode(&json!({"alg": "HS256"}), &right, |message| {
        hmac::sign(&secret, message)
    });
    assert_eq!(refused(&hmac), AccessDenied::BadJwt { why });
    // A missing signature, and a signature of different claims.
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let none = format!(
        "{}.{}.",
        part(&json!({"alg": "none", "typ": "JWT"})),
        part(&right)
    );
    assert!(refused(&none).to_string().contains("has no signature"));
    let signed = signer.sign(&right);
    let signature = signed.rsplit('.').next().unwrap();
    let head = signed.split('.').next().unwrap();
    let admin = claims(|all| all["groups"] = json!("admins"));
    let swapped = format!("{head}.{}.{signature}", part(&admin));
    assert_eq!(refused(&swapped), AccessDenied::BadJwt { why });
    for nonsense in ["a.b.c", "..", "a.b"] {
        let denied = refused(nonsense);
        assert!(
            matches!(
                denied,
                AccessDenied::BadJwt { .. } | AccessDenied::UnknownToken
            ),
            "{denied}"
        );
    }
}

#[test]
fn a_set_without_usable_keys_is_refused() {
    for set in [
        "",
        "{}",
        r#"{"keys": []}"#,
        r#"{"keys": [{"kty": "oct", "k": "c2VjcmV0", "alg": "HS256"}]}"#,
    ] {
        assert!(IssuerKeys::parse(set.as_bytes()).is_err(), "{set}");
    }
}

/// A file with these further settings of the issuer, and a caller for each name, claim and role.
fn file_with(settings: &str, callers: &[(&str, &str, &str)]) -> String {
    let mut text = format!(
        "[[issuer]]\nname = {ISSUER:?}\naudience = [\"cli\", \"corndogs\"]\nkeys = \"k\"\n{settings}\n"
    );
    for (name, claim, role) in callers {
        text +=
            &format!("[[caller]]\nname = {name:?}\nclaims = [{{ iss = {ISSUER:?}, {claim} }}]\n");
        text += &format!("may = [{{ roles = [{role:?}], queues = [\"*\"] }}]\n");
    }
    text
}

fn authenticate(text: &str, further_claims: &Value) -> Result<Arc<Caller>, AccessDenied> {
    let signer = Signer::new("a");
    let rules = parse(text, &json!({"keys": [signer.public_jwk()]})).unwrap();
    let claims = claims(|all| {
        all.as_object_mut()
            .unwrap()
            .extend(further_claims.as_object().unwrap().clone())
    });
    authenticate_remote(&rules, Some(&format!("Bearer {}", signer.sign(&claims))))
}

#[test]
fn dotted_path_matches_a_nested_claim_unless_the_literal_name_exists() {
    let keycloak = json!({"realm_access": {"roles": ["a", "ops"]}});
    for (claim, claims, matches) in [
        (r#""realm_access.roles" = "ops""#, keycloak.clone(), true),
        (r#"realm_access.roles = "ops""#, keycloak.clone(), true),
        (r#"realm_access.roles = "admin""#, keycloak.clone(), false),
        (r#"roles = "ops""#, keycloak, false),
        (
            r#""kubernetes.io.pod.name" = "w""#,
            json!({"kubernetes.io": {"pod": {"name": "w"}}}),
            true,
        ),
        (
            r#""https://a.example/roles" = "ops""#,
            json!({"https://a.example/roles": ["ops"]}),
            true,
        ),
        (
            r#""a.b" = "ops""#,
            json!({"a.b": "dev", "a": {"b": "ops"}}),
            false,
        ),
        (r#""a.b" = "ops""#, json!({"a": "ops"}), false),
        (
            "email_verified = true",
            json!({"email_verified": true}),
            true,
        ),
        (
            "email_verified = true",
            json!({"email_verified": false}),
            false,
        ),
    ] {
        let caller = authenticate(&file_with("", &[("c", claim, "read")]), &claims);
        assert_eq!(caller.is_ok(), matches, "{claim} {claims}");
    }
}

#[test]
fn one_of_several_scopes_matches_only_with_split_claims() {
    for (settings, scope, matches) in [
        ("", "openid jobs", false),
        (r#"split_claims = ["scope"]"#, "openid jobs", true),
        (r#"split_claims = ["scope"]"#, "openid jobs:read", false),
    ] {
        let file = file_with(settings, &[("c", r#"scope = "jobs""#, "read")]);
        assert_eq!(
            authenticate(&file, &json!({"scope": scope})).is_ok(),
            matches,
            "{settings} {scope}"
        );
    }
}

#[test]
fn member_of_two_groups_has_both_roles_only_with_combine_roles() {
    let callers = [
        ("dev", r#"groups = "dev""#, "read"),
        ("admins", r#"groups = "admins""#, "admin"),
        ("ops", r#"groups = "ops""#, "operate"),
    ];
    let first = authenticate(&file_with("", &callers), &json!({})).unwrap();
    assert_eq!(first.full_name().as_deref(), Some("dev (jane)"));
    assert!(!first.has_role(&[Role::Operate], RoleScope::AnyQueue));
    let both = authenticate(&file_with("combine_roles = true", &callers), &json!({})).unwrap();
    assert_eq!(both.full_name().as_deref(), Some("dev + ops (jane)"));
    assert!(both.has_role(&[Role::Operate], RoleScope::AllQueues));
    assert!(!both.has_role(&[Role::Admin], RoleScope::AnyQueue));
    // A schedule must name an author that the access file allows to submit.
    assert_eq!(both.name_with_role(&[Role::Operate]), Some("ops"));
}

#[test]
fn ambiguous_issuers_and_claims_are_reported() {
    let set = json!({"keys": [Signer::new("a").public_jwk()]});
    for (settings, claim, problem) in [
        ("discover = true", r#"a = "b""#, "not both"),
        ("ca = \"ca.crt\"", r#"a = "b""#, "require discover"),
        ("", "a = {}", "must have one value"),
        ("", r#"a = ["b", "c"]"#, "must have one value"),
    ] {
        let error = parse(&file_with(settings, &[("c", claim, "read")]), &set)
            .err()
            .unwrap();
        assert!(error.contains(problem), "{error}");
    }
    let twice = file_with(&file_with("", &[]), &[("c", r#"a = "b""#, "read")]);
    let rules = parse(&twice, &set).unwrap();
    assert!(rules.ignored[0].contains("more than once") && rules.doubts.is_empty());
}

#[test]
fn critical_extensions_and_logout_tokens_are_rejected() {
    let signer = Signer::new("a");
    let rules = rules(&json!({"keys": [signer.public_jwk()]}));
    for (header, is_accepted) in [
        (json!({"alg": "EdDSA", "typ": "at+jwt"}), true),
        (
            json!({"alg": "EdDSA", "crit": ["b64"], "b64": false}),
            false,
        ),
        (
            json!({"alg": "EdDSA", "typ": "application/Logout+JWT"}),
            false,
        ),
    ] {
        let token = signer.sign_with_header(&header, &claims(|_| {}));
        let caller = authenticate_remote(&rules, Some(&format!("Bearer {token}")));
        assert_eq!(caller.is_ok(), is_accepted, "{header}");
    }
}

#[test]
fn logout_event_and_distant_start_are_rejected() {
    let file = file_with("", &[("c", r#"sub = "jane""#, "read")]);
    let logout = json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
    for (claims, why) in [
        (logout, "it is a logout token"),
        (json!({"nbf": 1e30}), "it is not valid yet"),
    ] {
        assert_eq!(
            authenticate(&file, &claims).unwrap_err(),
            AccessDenied::BadJwt { why }
        );
    }
}
