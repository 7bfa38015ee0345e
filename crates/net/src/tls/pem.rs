//! Reads certificates and keys from PEM files.

use std::borrow::Cow;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};

use crate::reload::{FileError, NamedFile};

/// The crypto provider of all TLS connections.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but it is the only crypto library; see deny.toml"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Normalizes PEM for the parser, which recognizes a section only by its first characters, and needs real line breaks.
/// PEM that was copied from environment variables or JSON is a single line with literal `\n` sequences.
fn normalize_pem(text: &[u8]) -> Cow<'_, [u8]> {
    let text = text.trim_ascii();
    let is_one_line = !text.contains(&b'\n') && text.windows(2).any(|pair| pair == b"\\n");
    match std::str::from_utf8(text) {
        Ok(line) if is_one_line => {
            Cow::Owned(line.trim_matches('"').replace("\\n", "\n").into_bytes())
        }
        _ => Cow::Borrowed(text),
    }
}

/// Whether a key requires a passphrase, for which there is no way to prompt.
fn is_encrypted(key: &[u8]) -> bool {
    key.windows(9).any(|part| part == b"ENCRYPTED")
}

/// Reads a certificate with its chain, and its key. Fails if the key does not match the certificate.
pub(super) fn parse_identity(
    (cert, chain): (&NamedFile, &[u8]),
    (key, secret): (&NamedFile, &[u8]),
) -> Result<Arc<SingleCertAndKey>, FileError> {
    let chain = parse_certificates(cert, chain)?;
    let signer = parse_key(key, secret)?;
    let identity = CertifiedKey::new(chain, signer);
    identity.keys_match().map_err(|_| FileError::Mismatch {
        cert: cert.clone(),
        key: key.clone(),
    })?;
    Ok(Arc::new(SingleCertAndKey::from(identity)))
}

fn parse_key(key: &NamedFile, secret: &[u8]) -> Result<Arc<dyn SigningKey>, FileError> {
    let secret = normalize_pem(secret);
    let secret = PrivateKeyDer::from_pem_slice(&secret).map_err(|error| {
        let reason = match error {
            _ if is_encrypted(&secret) => {
                "the key is encrypted; remove its passphrase with `openssl pkey -in FILE -out NEW`"
                    .to_owned()
            }
            pem::Error::NoItemsFound => {
                "must contain an unencrypted private key in PEM format (PKCS#8, PKCS#1 or SEC1)"
                    .to_owned()
            }
            broken => format!("invalid PEM: {broken}"),
        };
        FileError::invalid(key, reason)
    })?;
    crypto_provider()
        .key_provider
        .load_private_key(secret)
        .map_err(|error| FileError::invalid(key, format!("cannot use the key: {error}")))
}

/// Checks that a file contains a usable private key.
///
/// # Errors
/// If the file can't be read or used.
pub fn check_key_file(file: &NamedFile) -> Result<(), FileError> {
    parse_key(file, &file.read()?).map(drop)
}

/// Checks that a file contains certificates.
///
/// # Errors
/// If the file can't be read or used.
pub fn check_certificate_file(file: &NamedFile) -> Result<(), FileError> {
    parse_certificates(file, &file.read()?).map(drop)
}

/// Reads the CAs that are trusted to sign certificates.
pub(super) fn parse_roots(
    file: &NamedFile,
    bundle: &[u8],
) -> Result<Arc<RootCertStore>, FileError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates(file, bundle)? {
        roots.add(certificate).map_err(|error| {
            FileError::invalid(
                file,
                format!("cannot use the certificate as a trusted CA: {error}"),
            )
        })?;
    }
    Ok(Arc::new(roots))
}

/// Reads the certificates in a file, of which there must be at least one.
pub(super) fn parse_certificates(
    file: &NamedFile,
    text: &[u8],
) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&normalize_pem(text)).collect();
    let found = found.map_err(|error| FileError::invalid(file, format!("invalid PEM: {error}")))?;
    if found.is_empty() {
        let reason = "must contain a certificate in PEM format";
        return Err(match text.trim_ascii().is_empty() {
            true => FileError::empty(file, reason),
            false => FileError::invalid(file, reason),
        });
    }
    for certificate in &found {
        ParsedCertificate::try_from(certificate)
            .map_err(|error| FileError::invalid(file, error.to_string()))?;
    }
    Ok(found)
}
