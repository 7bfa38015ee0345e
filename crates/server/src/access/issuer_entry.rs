//! The parts of the access file that concern JWTs: `[[issuer]]`, and a caller's `claims`.

use serde::Deserialize;
use toml::{Table, Value};

use super::jwt::{self, Issuer, Keys};
use super::token;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuerEntry {
    pub name: String,
    audience: Audience,
    keys: Option<String>,
    #[serde(default)]
    discover: bool,
    keys_url: Option<String>,
    ca: Option<String>,
    token_file: Option<String>,
    #[serde(default)]
    combine_roles: bool,
    #[serde(default)]
    split_claims: Vec<String>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string, or a list of strings")]
enum Audience {
    One(String),
    Several(Vec<String>),
}

/// An issuer's keys as the access file specifies them. Paths are relative to that file unless they are absolute.
pub enum KeysEntry<'a> {
    /// A file with a key set.
    File(&'a str),
    /// Discovery, with the settings of the same names.
    Discovered {
        issuer: &'a str,
        keys_url: Option<&'a str>,
        ca: Option<&'a str>,
        token_file: Option<&'a str>,
    },
}

/// Provides an issuer's keys.
pub type KeyLoader<'a> = &'a dyn Fn(KeysEntry) -> Result<Keys, String>;

impl IssuerEntry {
    pub fn load(self, find_keys: KeyLoader) -> Result<Issuer, String> {
        let keys = find_keys(
            self.keys_entry()
                .map_err(|why| format!("issuer {:?}: {why}", self.name))?,
        )?;
        let audiences = match self.audience {
            Audience::One(audience) => vec![audience],
            Audience::Several(audiences) if audiences.is_empty() => {
                return Err(format!(
                    "issuer {:?}: audience must not be empty",
                    self.name
                ));
            }
            Audience::Several(audiences) => audiences,
        };
        Ok(Issuer {
            name: self.name,
            audiences,
            keys,
            combines_roles: self.combine_roles,
            split_claims: self.split_claims,
        })
    }

    fn keys_entry(&self) -> Result<KeysEntry<'_>, &'static str> {
        let has_discovery_settings =
            self.keys_url.is_some() || self.ca.is_some() || self.token_file.is_some();
        match (&self.keys, self.discover) {
            (Some(_), true) => Err("specify either keys or discover = true, not both"),
            (None, false) => Err("specify discover = true, or a file with its public keys as keys"),
            (Some(_), false) if has_discovery_settings => {
                Err("keys_url, ca and token_file require discover = true instead of keys")
            }
            (Some(path), false) if path.starts_with("https://") => {
                Err("keys must be a file; for a URL, specify discover = true and keys_url")
            }
            (Some(path), false) => Ok(KeysEntry::File(path)),
            (None, true) if self.token_file.as_deref().is_some_and(is_token) => {
                Err("token_file contains a token; specify the name of a file with the token")
            }
            (None, true) => Ok(KeysEntry::Discovered {
                issuer: &self.name,
                keys_url: self.keys_url.as_deref(),
                ca: self.ca.as_deref(),
                token_file: self.token_file.as_deref(),
            }),
        }
    }
}

/// Errors about a file show its name, which must therefore not be a secret.
fn is_token(name: &str) -> bool {
    jwt::claimed_identity(name).is_some() || token::is_token_or_hash(name)
}

/// The claims that a JWT must have: each one's name or dotted path, and its value.
pub type RequiredClaims = Vec<(String, String)>;

/// TOML reads a dotted path without quotes as nested tables, which are turned back into the path.
pub fn required_claims(table: Table) -> Result<RequiredClaims, String> {
    let mut claims = Vec::new();
    for (name, value) in table {
        match value {
            Value::String(text) => claims.push((name, text)),
            Value::Boolean(value) => claims.push((name, value.to_string())),
            Value::Integer(value) => claims.push((name, value.to_string())),
            Value::Table(inner) if !inner.is_empty() => {
                let inner = required_claims(inner)?.into_iter();
                claims.extend(inner.map(|(path, text)| (format!("{name}.{path}"), text)));
            }
            _ => {
                return Err(format!(
                    "the claim {name:?} must have one value; for alternatives, add another {{ … }} to claims"
                ));
            }
        }
    }
    Ok(claims)
}
