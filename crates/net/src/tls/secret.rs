//! TLS between nodes that share a secret, without certificates.
//!
//! Both sides derive the same Ed25519 key from the secret (HKDF-SHA-256, RFC 5869). Each presents the public key as a
//! raw public key (RFC 7250) and signs the handshake, which proves that it knows the secret. The secret is never sent,
//! a recorded handshake can't be replayed, and TLS 1.3 encrypts the traffic with keys that are unique to the
//! connection.

use std::fmt;
use std::sync::Arc;

use ring::hkdf::{HKDF_SHA256, Salt};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer,
    UnixTime,
};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError, ServerConfig,
    SignatureScheme,
};

use super::pem;
use super::stream::ALPN;
use crate::clock;
use crate::reload::{BYTE_ORDER_MARK, FileError, NamedFile, Reloadable, content_lines};

/// The minimum length of a secret. Any client that connects sees the public key, and could brute-force a short secret.
const MIN_SECRET_LEN: usize = 32;
/// The prefix of an Ed25519 key in PKCS#8, which precedes its 32 bytes (RFC 8410, 7).
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// A new secret, with 244 random bits.
pub fn generate() -> String {
    let [first, second] = [clock::random_uuid(), clock::random_uuid()];
    format!("{}{}", first.simple(), second.simple())
}

/// Returns the first line of a file that starts with a comment. Earlier versions treat that line as a secret and
/// authenticate with it, so it is still accepted from nodes that run them.
pub(super) fn leading_comment(text: &[u8]) -> Option<&[u8]> {
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let first = lines.find(|line| !line.is_empty())?;
    (first.starts_with(b"#") && first.len() >= MIN_SECRET_LEN).then_some(first)
}

/// The keys derived from the secrets in a file, one secret per line. The first key is presented, and all are accepted.
struct SecretKeys {
    shown: Arc<CertifiedKey>,
    accepted: Arc<SharedSecretVerifier>,
}

impl SecretKeys {
    fn read(file: &NamedFile, text: &[u8]) -> Result<Self, FileError> {
        let comment = leading_comment(text);
        let mut secrets: Vec<&[u8]> = content_lines(text).collect();
        if secrets.is_empty() {
            // In this case, the first line is the secret: a secret may start like a comment.
            secrets.extend(comment);
        }
        if secrets.is_empty() || secrets.iter().any(|secret| secret.len() < MIN_SECRET_LEN) {
            let rule = format!(
                "each line must be a secret of at least {MIN_SECRET_LEN} characters; generate one with `corndogs cluster secret FILE`"
            );
            return Err(FileError::invalid(file, rule));
        }
        let mut shown: Vec<Vec<u8>> = secrets.iter().map(|secret| secret.to_vec()).collect();
        // A node of 0.7.0 presents the key of its secret together with the file's byte order mark.
        shown.extend(
            secrets
                .iter()
                .map(|secret| [BYTE_ORDER_MARK, secret].concat()),
        );
        shown.extend(comment.map(<[u8]>::to_vec));
        let keys: Result<Vec<_>, _> = shown.iter().map(|secret| derive_key(secret)).collect();
        let unusable = |error: Error| FileError::invalid(file, error.to_string());
        let keys = keys.map_err(unusable)?;
        let public = keys.iter().flat_map(|key| key.cert.first()).cloned();
        let accepted = Arc::new(SharedSecretVerifier {
            keys: public.collect(),
            algorithms: pem::crypto_provider().signature_verification_algorithms,
        });
        match keys.into_iter().next() {
            Some(shown) => Ok(Self {
                shown: Arc::new(shown),
                accepted,
            }),
            None => Err(unusable(Error::General("no key".to_owned()))),
        }
    }
}

/// Derives the key for a secret, with the public key in place of a certificate.
fn derive_key(secret: &[u8]) -> Result<CertifiedKey, Error> {
    let failed = |_| Error::General("key derivation failed".to_owned());
    let mut pkcs8 = PKCS8_PREFIX.to_vec();
    let mut seed = [0; 32];
    Salt::new(HKDF_SHA256, b"corndogs cluster secret")
        .extract(secret)
        .expand(&[b"node key 1"], HKDF_SHA256)
        .and_then(|derived| derived.fill(&mut seed))
        .map_err(failed)?;
    pkcs8.extend(seed);
    let private = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pkcs8));
    let signer = pem::crypto_provider()
        .key_provider
        .load_private_key(private)?;
    let public = signer
        .public_key()
        .map(|public| CertificateDer::from(public.to_vec()));
    Ok(CertifiedKey::new(public.into_iter().collect(), signer))
}

/// Builds a value from the file with `make`, and rebuilds it when the file changes.
pub(super) fn load_reloadable<T: Send + Sync + 'static>(
    file: &NamedFile,
    make: fn(&NamedFile, &[u8]) -> Result<T, FileError>,
) -> Result<Arc<Reloadable<T>>, FileError> {
    let blamed = file.clone();
    Reloadable::load("cluster secrets", vec![file.clone()], move |contents| {
        make(&blamed, contents.first().map_or(&[][..], Vec::as_slice))
    })
}

/// The configuration for incoming connections from peers, and the verifier that decides which peers are accepted.
pub(super) fn server_config(
    file: &NamedFile,
    text: &[u8],
) -> Result<(ServerConfig, Arc<dyn ClientCertVerifier>), FileError> {
    let keys = SecretKeys::read(file, text)?;
    let mut config = ServerConfig::builder_with_provider(pem::crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| FileError::invalid(file, error.to_string()))?
        .with_client_cert_verifier(keys.accepted.clone())
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(keys.shown)));
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok((config, keys.accepted))
}

/// The configuration for connections to peers.
pub(super) fn client_config(file: &NamedFile, text: &[u8]) -> Result<ClientConfig, FileError> {
    let keys = SecretKeys::read(file, text)?;
    let mut config = ClientConfig::builder_with_provider(pem::crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| FileError::invalid(file, error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(keys.accepted)
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(keys.shown)));
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(config)
}

/// Accepts a peer that signs with the key of one of the secrets.
struct SharedSecretVerifier {
    keys: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The error for a peer that uses a different secret.
#[derive(Debug, thiserror::Error)]
#[error("the other node has a different --cluster-secret")]
pub(super) struct OtherSecret;

impl SharedSecretVerifier {
    fn check(&self, shown: &CertificateDer) -> Result<(), Error> {
        match self.keys.contains(shown) {
            true => Ok(()),
            false => Err(OtherError(Arc::new(OtherSecret)).into()),
        }
    }

    fn check_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(shown.as_ref());
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

/// TLS 1.2 is disabled.
fn tls12_error() -> Error {
    Error::General("peer connections require TLS 1.3".to_owned())
}

impl fmt::Debug for SharedSecretVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SameSecret")
    }
}

/// The methods that the client and server verifiers share: only TLS 1.3 with raw Ed25519 keys is accepted.
macro_rules! tls13_with_ed25519 {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(tls12_error())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            shown: &CertificateDer,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.check_signature(message, shown, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for SharedSecretVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer,
        _: &[CertificateDer],
        _: &ServerName,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(shown).map(|()| ServerCertVerified::assertion())
    }

    tls13_with_ed25519!();
}

impl ClientCertVerifier for SharedSecretVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer,
        _: &[CertificateDer],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(shown).map(|()| ClientCertVerified::assertion())
    }

    tls13_with_ed25519!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_0_7_0_derives_from_a_marked_file_is_accepted() {
        let file = NamedFile {
            origin: "--cluster-secret".to_owned(),
            path: "secret".into(),
        };
        let secret = generate();
        let keys = SecretKeys::read(&file, secret.as_bytes()).unwrap();
        let key_of = |text: &str| derive_key(text.as_bytes()).unwrap().cert.remove(0);
        assert_eq!(keys.shown.cert[0], key_of(&secret));
        assert!(
            keys.accepted
                .keys
                .contains(&key_of(&format!("\u{feff}{secret}")))
        );
    }
}
