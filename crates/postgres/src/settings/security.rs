//! Settings that protect a connection. Each one is either enforced or rejected.

use std::path::{Path, PathBuf};

use corndogs_net::reload::NamedFile;
use corndogs_net::tls::{DatabaseTlsFiles, TlsVersions, VerifyMode};
use tokio_postgres::config::SslMode;

use super::keywords::{Settings, describe};

const MODES: [&str; 6] = [
    "disable",
    "allow",
    "prefer",
    "require",
    "verify-ca",
    "verify-full",
];
/// Each with its alternative.
const UNSUPPORTED: [(&str, &str); 4] = [
    ("require_auth", "channel_binding=require enforces SCRAM"),
    (
        "requirepeer",
        "restrict write access to the socket's directory instead",
    ),
    ("sslcrl", "certificate revocation lists are not checked"),
    ("sslcrldir", "certificate revocation lists are not checked"),
];

/// How TCP connections use TLS.
pub struct TlsPolicy {
    pub mode: SslMode,
    /// The mode of a second attempt, if the server rejects the first.
    pub fallback: Option<SslMode>,
    pub files: DatabaseTlsFiles,
}

impl TlsPolicy {
    pub fn from_settings(settings: &Settings, home: Option<&Path>) -> Result<Self, String> {
        reject_unsupported(settings)?;
        let file = |name: &str, default: &str| {
            let path = settings
                .get(name)
                .map(PathBuf::from)
                .or_else(|| default_file(home, default))?;
            let origin = name.to_owned();
            Some(NamedFile { origin, path })
        };
        let named_ca = settings.get("sslrootcert");
        let sslmode = settings.choice("sslmode", &MODES)?.unwrap_or("prefer");
        let (sslmode, ca) = match (sslmode, named_ca) {
            (_, Some("system")) => ("verify-full", None),
            ("disable", _) | ("allow" | "prefer", None) => (sslmode, None),
            _ => (sslmode, file("sslrootcert", "root.crt")),
        };
        let (mode, fallback) = match (sslmode, &ca) {
            ("disable", _) => (SslMode::Disable, None),
            ("allow", None) => (SslMode::Disable, Some(SslMode::Prefer)),
            ("prefer", None) => (SslMode::Prefer, Some(SslMode::Disable)),
            // Unlike in libpq, a certificate that fails verification doesn't lead to an unencrypted connection.
            ("allow" | "prefer", Some(_)) => (SslMode::Prefer, None),
            _ => (SslMode::Require, None),
        };
        let check = match (sslmode, &ca) {
            ("verify-full", _) => VerifyMode::CaAndName,
            (_, Some(_)) => VerifyMode::Ca,
            ("verify-ca", None) => {
                return Err("sslmode=verify-ca requires sslrootcert=FILE".to_owned());
            }
            (_, None) => VerifyMode::Nothing,
        };
        if let Some(list) = default_file(home, "root.crl").filter(|_| ca.is_some()) {
            return Err(format!(
                "{list:?} exists, but certificate revocation lists are not supported"
            ));
        }
        let sends_certificate =
            settings.choice("sslcertmode", &["disable", "allow"])? != Some("disable");
        let identity = match (
            file("sslcert", "postgresql.crt"),
            file("sslkey", "postgresql.key"),
        ) {
            (Some(cert), Some(key)) => sends_certificate.then_some((cert, key)),
            _ if settings.get("sslcert").or(settings.get("sslkey")).is_none() => None,
            _ => return Err("sslcert and sslkey must be set together".to_owned()),
        };
        let files = DatabaseTlsFiles {
            check,
            ca,
            identity,
            versions: tls_versions(settings)?,
            omits_server_name: settings.choice("sslsni", &["0", "1"])? == Some("0"),
        };
        Ok(Self {
            mode,
            fallback,
            files,
        })
    }
}

fn default_file(home: Option<&Path>, name: &str) -> Option<PathBuf> {
    Some(home?.join(".postgresql").join(name)).filter(|path| path.exists())
}

fn reject_unsupported(settings: &Settings) -> Result<(), String> {
    if settings.choice("gssencmode", &["disable", "prefer", "require"])? == Some("require") {
        return Err(format!(
            "{}: GSSAPI encryption is not supported; use sslmode=verify-full",
            describe("gssencmode")
        ));
    }
    match UNSUPPORTED
        .iter()
        .find(|(name, _)| settings.get(name).is_some())
    {
        Some((name, hint)) => Err(format!("{} is not supported; {hint}", describe(name))),
        None => Ok(()),
    }
}

fn tls_versions(settings: &Settings) -> Result<TlsVersions, String> {
    let minor = |name: &str, default: usize| {
        let Some(value) = settings.get(name) else {
            return Ok(default);
        };
        let known = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
        let minor = known
            .iter()
            .position(|known| known.eq_ignore_ascii_case(value));
        minor.ok_or_else(|| format!("{} must be TLSv1.2 or TLSv1.3", describe(name)))
    };
    match (
        minor("ssl_min_protocol_version", 2)?,
        minor("ssl_max_protocol_version", 3)?,
    ) {
        (..=2, 3) => Ok(TlsVersions::Both),
        (..=2, 2) => Ok(TlsVersions::Only12),
        (3, 3) => Ok(TlsVersions::Only13),
        _ => Err(
            "ssl_min_protocol_version and ssl_max_protocol_version must allow TLSv1.2 or TLSv1.3"
                .to_owned(),
        ),
    }
}
