//! Inspection of certificates: their names and validity periods.

use std::io;
use std::time::Duration;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use webpki::{EndEntityCert, Error, KeyUsage};

use crate::clock;
use crate::proto::rfc3339;

/// The DNS names and URIs among a certificate's subject alternative names. The list is empty if the bytes are not a
/// valid certificate.
pub fn subject_alt_names(certificate: &[u8]) -> Vec<String> {
    let certificate = CertificateDer::from(certificate);
    let Ok(parsed) = EndEntityCert::try_from(&certificate) else {
        return Vec::new();
    };
    let names = parsed.valid_dns_names().chain(parsed.valid_uri_names());
    names.map(str::to_owned).collect()
}

/// Whether a certificate is for this host, a name or an IP address.
pub fn is_valid_for_host(certificate: &[u8], host: &str) -> bool {
    let certificate = CertificateDer::from(certificate);
    match (
        ParsedCertificate::try_from(&certificate),
        parse_server_name(host),
    ) {
        (Ok(parsed), Ok(name)) => verify_server_name(&parsed, &name).is_ok(),
        _ => false,
    }
}

/// Parses a DNS name or an IP address, optionally in brackets, into the form that certificates use.
pub(super) fn parse_server_name(host: &str) -> io::Result<ServerName<'static>> {
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let name = ServerName::try_from(bare.unwrap_or(host).to_owned());
    name.map_err(|_| {
        let reason = format!("{host:?} is neither a DNS name nor an IP address");
        io::Error::new(io::ErrorKind::InvalidInput, reason)
    })
}

/// The earliest expiry of these certificates, in seconds since 1970.
pub(super) fn chain_expiry_s(chain: &[CertificateDer]) -> Option<u64> {
    chain.iter().filter_map(expiry_s).min()
}

/// When the renewal of one of these certificates is overdue: two weeks before its expiry, or in the last fifth of a shorter
/// lifetime, in which automatic renewals have already happened.
pub(super) fn renewal_overdue_s(chain: &[CertificateDer]) -> Option<u64> {
    let overdue = chain.iter().filter_map(|certificate| {
        let (end_s, start_s) = (
            expiry_s(certificate)?,
            match verify_at(certificate, Duration::ZERO) {
                Err(Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
                _ => 0,
            },
        );
        Some(end_s - (end_s.saturating_sub(start_s) / 5).min(14 * 86_400))
    });
    overdue.min()
}

/// webpki exposes the expiry only in the error for an expired certificate, so this verifies at a time when all have
/// expired.
fn expiry_s(certificate: &CertificateDer) -> Option<u64> {
    match verify_at(certificate, Duration::from_secs(u64::MAX)) {
        Err(Error::CertExpired { not_after, .. }) => Some(not_after.as_secs()),
        _ => None,
    }
}

/// Returns an error message if the certificate has expired or is not yet valid.
pub(super) fn validity_error(certificate: &CertificateDer) -> Option<String> {
    let now = Duration::from_nanos(clock::wall_ns().unsigned_abs());
    let day = |time: UnixTime| {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        rfc3339(seconds.saturating_mul(1_000_000_000))
    };
    match verify_at(certificate, now) {
        Err(Error::CertExpired { not_after, .. }) => {
            Some(format!("the certificate expired on {}", day(not_after)))
        }
        Err(Error::CertNotValidYet { not_before, .. }) => Some(format!(
            "the certificate is not valid until {}, according to this machine's clock",
            day(not_before)
        )),
        _ => None,
    }
}

/// Whether this is a CA's own certificate, which OpenSSL accepts from a server, and rustls doesn't.
pub(super) fn is_ca_certificate(certificate: &CertificateDer) -> bool {
    let now = Duration::from_nanos(clock::wall_ns().unsigned_abs());
    verify_at(certificate, now) == Err(Error::CaUsedAsEndEntity)
}

/// Whether the certificate may be used for client authentication. That is allowed if it has no extended key usage.
pub(super) fn allows_client_auth(certificate: &CertificateDer) -> bool {
    let now = Duration::from_nanos(clock::wall_ns().unsigned_abs());
    let checked = verify(certificate, now, KeyUsage::client_auth());
    !matches!(checked, Err(Error::RequiredEkuNotFoundContext(_)))
}

/// Verifies a certificate at a time since 1970. Any error that is not about time means that the certificate is within
/// its validity period.
fn verify_at(certificate: &CertificateDer, at: Duration) -> Result<(), Error> {
    verify(certificate, at, KeyUsage::server_auth())
}

fn verify(certificate: &CertificateDer, at: Duration, usage: KeyUsage) -> Result<(), Error> {
    let parsed = EndEntityCert::try_from(certificate)?;
    let at = UnixTime::since_unix_epoch(at);
    let verified = parsed.verify_for_usage(&[], &[], &[], at, usage, None, None);
    verified.map(drop)
}
