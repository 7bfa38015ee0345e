//! JSON Web Tokens (RFC 7519), as issued to users by OpenID providers and to pods by Kubernetes.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Header, Validation, decode, decode_header};
use serde_json::{Map, Value};

use super::discovery::DiscoveredKeys;
use super::error::AccessDenied;
use super::keys::IssuerKeys;
use super::token;
use crate::clock;
use crate::reload::Reloadable;

/// The tolerated skew of the issuer's clock, in seconds.
const CLOCK_SKEW_S: u64 = 10;
const UNKNOWN_KEY: &str = "its signature does not match any of the issuer's keys";
/// Providers sign these with the same keys and audience as ID tokens, but they are not credentials (RFC 8725, 3.11).
const EVENT_TYPES: [&str; 2] = ["logout+jwt", "secevent+jwt"];
/// Identifies a logout token, whose type is optional (OpenID Connect Back-Channel Logout, 2.4).
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// A trusted token issuer.
#[derive(Clone)]
pub struct Issuer {
    /// The claim `iss`.
    pub name: String,
    /// The `aud` claim must contain one of these values, so that tokens issued for other services are rejected.
    pub audiences: Vec<String>,
    /// Its public keys.
    pub keys: Keys,
    /// Whether a JWT has the roles of all matching callers, instead of the first.
    pub combines_roles: bool,
    /// The claims that are lists separated by spaces, such as OAuth's `scope`.
    pub split_claims: Vec<String>,
}

/// Where an issuer's keys come from.
#[derive(Clone)]
pub enum Keys {
    /// A file that the operator maintains.
    File(Arc<Reloadable<IssuerKeys>>),
    /// The issuer itself.
    Discovered(Arc<DiscoveredKeys>),
}

impl Issuer {
    /// Its usable keys.
    pub fn current_keys(&self) -> Option<Arc<IssuerKeys>> {
        match &self.keys {
            Keys::File(file) => Some(file.cached()),
            Keys::Discovered(keys) => keys.current(),
        }
    }

    /// The file with its keys, if it has one.
    pub fn key_file(&self) -> Option<&Arc<Reloadable<IssuerKeys>>> {
        match &self.keys {
            Keys::File(file) => Some(file),
            Keys::Discovered(_) => None,
        }
    }

    /// Its keys, if they are discovered.
    pub fn discovered(&self) -> Option<&Arc<DiscoveredKeys>> {
        match &self.keys {
            Keys::File(_) => None,
            Keys::Discovered(keys) => Some(keys),
        }
    }
}

/// The claims that an issuer makes about the bearer of a token.
pub struct Claims {
    /// All claims.
    pub values: Map<String, Value>,
    /// When the token expires, on the monotonic clock.
    pub expires_at: Duration,
}

impl Claims {
    /// Whether a claim equals this value, or is an array that contains it.
    pub fn has(&self, claim: &str, wanted: &str) -> bool {
        let is = |value: &Value| match value {
            Value::String(text) => text == wanted,
            Value::Bool(_) | Value::Number(_) => {
                serde_json::from_str(wanted).is_ok_and(|wanted: Value| wanted == *value)
            }
            _ => false,
        };
        match find_claim(&self.values, claim) {
            Some(Value::Array(values)) => values.iter().any(is),
            Some(value) => is(value),
            None => false,
        }
    }

    fn split(mut self, claims: &[String]) -> Self {
        for claim in claims {
            if let Some(value) = self.values.get_mut(claim)
                && let Some(text) = value.as_str()
            {
                *value = text.split(' ').collect();
            }
        }
        self
    }

    /// A human-readable name of the user or service.
    pub fn subject(&self) -> &str {
        let named = ["email", "preferred_username", "sub"].into_iter();
        let mut named = named.filter_map(|claim| self.values.get(claim)?.as_str());
        named.next().unwrap_or("nobody")
    }
}

/// Finds a claim by its name, or else by a dotted path. The parts of a path may contain dots themselves, as in
/// `kubernetes.io.namespace`.
fn find_claim<'a>(values: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    values.get(path).or_else(|| {
        path.rmatch_indices('.').find_map(|(at, _)| {
            let (outer, inner) = path.split_at(at);
            find_claim(values.get(outer)?.as_object()?, inner.get(1..)?)
        })
    })
}

/// The token in an `authorization` header, if it looks like a JWT rather than a Corndogs token.
pub fn from_header(authorization: &[u8]) -> Option<&str> {
    let token = std::str::from_utf8(token::parse_bearer(authorization)?).ok();
    token.filter(|text| text.split('.').count() == 3)
}

/// Verifies a token's signature, issuer, audience and validity period.
///
/// # Errors
/// The reason why the token is rejected.
pub fn verify<'a>(
    token: &str,
    issuers: &'a [Issuer],
) -> Result<(Claims, &'a Issuer), AccessDenied> {
    let denied = |why: &'static str| AccessDenied::BadJwt { why };
    let header = check_header(token).map_err(denied)?;
    let unverified = unverified_part(token, 1).unwrap_or_default();
    let issuer = find_issuer(&unverified, issuers);
    let issuer = issuer.ok_or_else(|| denied("its issuer is not listed in the access file"))?;
    let mut rules = Validation::new(header.alg);
    rules.leeway = CLOCK_SKEW_S;
    rules.set_issuer(&[&issuer.name]);
    rules.set_audience(&issuer.audiences);
    rules.set_required_spec_claims(&["exp", "iss", "aud"]);
    let mut why = None;
    let keys = issuer.current_keys().unwrap_or_default();
    for key in keys.candidates(&header) {
        match decode(token, key, &rules) {
            Ok(decoded) => {
                return Ok((
                    to_claims(decoded.claims)?.split(&issuer.split_claims),
                    issuer,
                ));
            }
            Err(error) => why = rejection_reason(error.kind()).or(why),
        }
    }
    Err(why.map_or_else(|| reject_signature(issuer, &unverified), denied))
}

fn check_header(token: &str) -> Result<Header, &'static str> {
    let header = decode_header(token).map_err(|_| "it is malformed or has no signature")?;
    // RFC 7515, 4.1.11: no extension is understood.
    if unverified_part(token, 0).is_none_or(|fields| fields.get("crit").is_some()) {
        return Err("its header has an unsupported critical extension (crit)");
    }
    let kind = header
        .typ
        .as_deref()
        .unwrap_or_default()
        .to_ascii_lowercase();
    match EVENT_TYPES.contains(&kind.trim_start_matches("application/")) {
        true => Err("its type (typ) is that of an event, not of a credential"),
        false => Ok(header),
    }
}

/// A JWT that is newer than the discovered keys may be valid, so its error is one that clients retry.
fn reject_signature(issuer: &Issuer, unverified: &Value) -> AccessDenied {
    let skew_s = CLOCK_SKEW_S as f64;
    let issued_s = unverified.get("iat").and_then(Value::as_f64);
    let issued_s = issued_s.filter(|issued_s| (issued_s - skew_s) * 1e9 <= clock::wall_ns() as f64);
    let issued_by_ns = issued_s.map(|issued_s| ((issued_s + skew_s) * 1e9) as i64);
    match issuer.discovered() {
        Some(keys) if keys.request(issued_by_ns) => AccessDenied::KeysUnavailable,
        _ => AccessDenied::BadJwt { why: UNKNOWN_KEY },
    }
}

/// Whether a download of the issuer's keys could make this error disappear.
pub fn is_missing_key(denied: &AccessDenied) -> bool {
    matches!(
        denied,
        AccessDenied::KeysUnavailable | AccessDenied::BadJwt { why: UNKNOWN_KEY }
    )
}

/// The issuer that a token names, before it is verified.
pub fn claimed_issuer<'a>(token: &str, issuers: &'a [Issuer]) -> Option<&'a Issuer> {
    find_issuer(&unverified_part(token, 1)?, issuers)
}

/// The issuer and subject that a token names, which stay the same when it is renewed. They prove nothing.
pub fn claimed_identity(token: &str) -> Option<String> {
    let claims = unverified_part(token, 1)?;
    let subject = claims
        .get("sub")
        .and_then(Value::as_str)
        .unwrap_or_default();
    Some(format!("{}\0{subject}", claims.get("iss")?.as_str()?))
}

fn find_issuer<'a>(claims: &Value, issuers: &'a [Issuer]) -> Option<&'a Issuer> {
    let name = claims.get("iss")?.as_str()?;
    issuers.iter().find(|known| known.name == name)
}

/// The header (0) or the claims (1).
fn unverified_part(token: &str, index: usize) -> Option<Value> {
    let part = URL_SAFE_NO_PAD.decode(token.split('.').nth(index)?).ok()?;
    serde_json::from_slice(&part).ok()
}

/// Also checks `nbf`, because the library would reject a negative one, such as the zero time of Go.
fn to_claims(values: Map<String, Value>) -> Result<Claims, AccessDenied> {
    let time = |claim: &str| values.get(claim).map(Value::as_f64);
    let (Some(Some(expires_s)), None | Some(Some(_))) = (time("exp"), time("nbf")) else {
        let why = "the claims exp and nbf must be numbers";
        return Err(AccessDenied::BadJwt { why });
    };
    let now_s = clock::wall_ns() as f64 / 1e9;
    if time("nbf")
        .flatten()
        .is_some_and(|starts_s| starts_s > now_s + CLOCK_SKEW_S as f64)
    {
        return Err(AccessDenied::BadJwt {
            why: "it is not valid yet",
        });
    }
    if values
        .get("events")
        .is_some_and(|events| events.get(LOGOUT_EVENT).is_some())
    {
        return Err(AccessDenied::BadJwt {
            why: "it is a logout token",
        });
    }
    let left_s = expires_s - now_s;
    let left = Duration::try_from_secs_f64(left_s).unwrap_or_default();
    Ok(Claims {
        values,
        expires_at: clock::monotonic().saturating_add(left),
    })
}

fn rejection_reason(error: &ErrorKind) -> Option<&'static str> {
    Some(match error {
        ErrorKind::ExpiredSignature => "it has expired",
        ErrorKind::InvalidAudience => "its audience (aud) does not match",
        ErrorKind::MissingRequiredClaim(_) => "it must have the claims exp, iss and aud",
        ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => return None,
        _ => "it is malformed",
    })
}
