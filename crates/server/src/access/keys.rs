//! The public keys of a JWT issuer.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Header};
use serde::Deserialize;
use serde_json::Value;

use super::signatures;
use crate::reload::BYTE_ORDER_MARK;

/// An issuer's public keys.
#[derive(Default)]
pub struct IssuerKeys(Vec<IssuerKey>);

struct IssuerKey {
    id: Option<String>,
    /// The only algorithm that the key may be used with; `None` if the set doesn't specify one.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

impl IssuerKeys {
    /// Parses a JWK set (RFC 7517). Keys other than RSA, EC and Ed25519 are skipped, in particular symmetric ones.
    ///
    /// # Errors
    /// If the set contains no usable key.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let wrong = "must be a JWK set ({\"keys\": […]}) with RSA, EC or Ed25519 keys";
        let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
        let set: Value =
            serde_json::from_slice(text).map_err(|error| format!("{wrong}: {error}"))?;
        let keys = Self::from_set(&set).filter(|keys| keys.count() > 0);
        keys.ok_or_else(|| wrong.to_owned())
    }

    /// Like [`Self::parse`], but accepts a set without usable keys.
    pub fn parse_possibly_empty(text: &[u8]) -> Option<Self> {
        let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
        Self::from_set(&serde_json::from_slice(text).ok()?)
    }

    fn from_set(set: &Value) -> Option<Self> {
        let listed = set.get("keys")?.as_array()?;
        Some(Self(
            listed.iter().filter_map(IssuerKey::from_jwk).collect(),
        ))
    }

    /// The number of usable keys.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The keys that may have signed a JWT with this header.
    pub(super) fn candidates<'a>(
        &'a self,
        header: &'a Header,
    ) -> impl Iterator<Item = &'a DecodingKey> {
        let keys = self.0.iter();
        keys.filter(|key| key.may_have_signed(header.kid.as_deref(), header.alg))
            .map(|key| &key.key)
    }
}

impl IssuerKey {
    fn from_jwk(value: &Value) -> Option<Self> {
        let jwk = Jwk::deserialize(normalize_numbers(value)).ok()?;
        let is_secret = matches!(jwk.algorithm, AlgorithmParameters::OctetKey(_));
        let encrypts = jwk.common.public_key_use == Some(PublicKeyUse::Encryption);
        let algorithm = value.get("alg").and_then(Value::as_str);
        let algorithm = algorithm.map(str::parse).transpose().ok()?;
        signatures::install_provider();
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        (!is_secret && !encrypts).then_some(Self {
            id: jwk.common.key_id,
            algorithm,
            key,
        })
    }

    fn may_have_signed(&self, id: Option<&str>, algorithm: Algorithm) -> bool {
        let has_id = match (&self.id, id) {
            (Some(own), Some(id)) => own == id,
            _ => true,
        };
        has_id && self.algorithm.is_none_or(|own| own == algorithm)
    }
}

/// Some providers publish padded or standard base64, or an RSA modulus with a leading zero byte, which would verify nothing.
fn normalize_numbers(jwk: &Value) -> Value {
    let mut jwk = jwk.clone();
    for name in ["n", "e", "x", "y"] {
        if let Some(Value::String(text)) = jwk.get_mut(name)
            && let Ok(bytes) = URL_SAFE_NO_PAD.decode(
                text.trim_end_matches('=')
                    .replace('+', "-")
                    .replace('/', "_"),
            )
        {
            let is_coordinate = matches!(name, "x" | "y");
            let digits = bytes
                .into_iter()
                .skip_while(|byte| *byte == 0 && !is_coordinate);
            *text = URL_SAFE_NO_PAD.encode(digits.collect::<Vec<_>>());
        }
    }
    jwk
}
