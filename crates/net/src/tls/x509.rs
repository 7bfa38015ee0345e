//! Inspection of certificates: their names and validity periods.

use std::io;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use webpki::EndEntityCert;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::rfc5280::ID_KP_CLIENT_AUTH;
use x509_cert::der::{Decode, DecodeOwned};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage};

use crate::clock;

/// `Raw` permits overlong serial numbers, as rustls does.
type Certificate = CertificateInner<Raw>;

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
    let bare = host.strip_circumfix('[', ']');
    let name = ServerName::try_from(bare.unwrap_or(host).to_owned());
    name.map_err(|_| {
        let reason = format!("{host:?} is neither a DNS name nor an IP address");
        io::Error::new(io::ErrorKind::InvalidInput, reason)
    })
}

/// The earliest expiry of these certificates, in seconds since 1970.
pub(super) fn chain_expiry_s(chain: &[CertificateDer]) -> Option<u64> {
    let periods = chain.iter().filter_map(validity_s);
    periods.map(|(_, end_s)| end_s).min()
}

/// When the renewal of one of these certificates is overdue: two weeks before its expiry, or in the last fifth of a shorter
/// lifetime, in which automatic renewals have already happened.
pub(super) fn renewal_overdue_s(chain: &[CertificateDer]) -> Option<u64> {
    let periods = chain.iter().filter_map(validity_s);
    periods
        .map(|(start_s, end_s)| end_s - (end_s.saturating_sub(start_s) / 5).min(14 * 86_400))
        .min()
}

/// The first and last second in which a certificate is valid.
fn validity_s(certificate: &CertificateDer) -> Option<(u64, u64)> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let validity = parsed.tbs_certificate().validity();
    Some((
        validity.not_before.to_unix_duration().as_secs(),
        validity.not_after.to_unix_duration().as_secs(),
    ))
}

/// Returns an error message if the certificate has expired or is not yet valid.
pub(super) fn validity_error(certificate: &CertificateDer) -> Option<String> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let validity = parsed.tbs_certificate().validity();
    let (start, end) = (validity.not_before, validity.not_after);
    let now_s = clock::wall_ns().unsigned_abs() / 1_000_000_000;
    if now_s < start.to_unix_duration().as_secs() {
        return Some(format!(
            "the certificate is not valid until {start}, according to this machine's clock"
        ));
    }
    (now_s > end.to_unix_duration().as_secs()).then(|| format!("the certificate expired on {end}"))
}

/// Whether this is a CA's own certificate, which OpenSSL accepts from a server, and rustls doesn't.
pub(super) fn is_ca_certificate(certificate: &CertificateDer) -> bool {
    extension::<BasicConstraints>(certificate).is_some_and(|constraints| constraints.ca)
}

/// Whether the certificate may be used for client authentication. That is allowed if it has no extended key usage.
pub(super) fn allows_client_auth(certificate: &CertificateDer) -> bool {
    extension::<ExtendedKeyUsage>(certificate)
        .is_none_or(|usage| usage.0.contains(&ID_KP_CLIENT_AUTH))
}

fn extension<T: DecodeOwned + AssociatedOid>(certificate: &CertificateDer) -> Option<T> {
    let parsed = Certificate::from_der(certificate).ok()?;
    let (_is_critical, value) = parsed.tbs_certificate().get_extension().ok()??;
    Some(value)
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    fn certificate(change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().into()
    }

    #[test]
    fn certificate_with_an_overlong_serial_number_has_an_expiry() {
        let chain = [certificate(|params| {
            params.serial_number = Some(vec![1; 32].into());
            params.not_after = date_time_ymd(2030, 1, 1);
        })];
        assert_eq!(chain_expiry_s(&chain), Some(1_893_456_000));
        assert_eq!(renewal_overdue_s(&chain), Some(1_893_456_000 - 14 * 86_400));
    }

    #[test]
    fn client_auth_is_allowed_unless_the_usages_omit_it() {
        for (usages, is_allowed) in [
            (vec![], true),
            (vec![ServerAuth, ClientAuth], true),
            (vec![ServerAuth], false),
        ] {
            let certificate = certificate(|params| params.extended_key_usages = usages);
            assert_eq!(allows_client_auth(&certificate), is_allowed);
        }
    }
}
