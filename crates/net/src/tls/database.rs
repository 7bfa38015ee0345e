//! TLS to a database, whose URL specifies how strictly the server's certificate is verified.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use webpki::RawPublicKeyEntity;

use super::pem;
use crate::reload::NamedFile;

/// How a server's certificate is verified.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum VerifyMode {
    /// No verification. The connection is protected against eavesdropping, but not against a man in the middle.
    #[default]
    Nothing,
    /// Verifies that a trusted CA signed the certificate.
    Ca,
    /// Also verifies that the certificate is for this host.
    CaAndName,
}

/// The protocol versions that a connection may use.
#[derive(Debug, Clone, Copy, Default)]
pub enum TlsVersions {
    /// TLS 1.2 and 1.3.
    #[default]
    Both,
    /// TLS 1.2.
    Only12,
    /// TLS 1.3.
    Only13,
}

/// The files and options for connections to a database.
#[derive(Debug, Clone, Default)]
pub struct DatabaseTlsFiles {
    /// How the server's certificate is verified.
    pub check: VerifyMode,
    /// The trusted CAs; if `None`, the system's CAs are used.
    pub ca: Option<NamedFile>,
    /// The client's own certificate and its key.
    pub identity: Option<(NamedFile, NamedFile)>,
    /// The allowed protocol versions.
    pub versions: TlsVersions,
    /// Disables server name indication (SNI).
    pub omits_server_name: bool,
}

impl DatabaseTlsFiles {
    /// Reads the files. Blocks.
    ///
    /// # Errors
    /// If one can't be used; the error names it.
    pub fn load_config(&self) -> Result<ClientConfig, Box<dyn std::error::Error + Send + Sync>> {
        let provider = pem::crypto_provider();
        let mut verifier = Verifier {
            check: self.check,
            roots: Arc::new(RootCertStore::empty()),
            pinned: Vec::new(),
            algorithms: provider.signature_verification_algorithms,
        };
        match (self.check, &self.ca) {
            (VerifyMode::Nothing, _) => {}
            (_, Some(ca)) => {
                let bundle = ca.read()?;
                verifier.roots = pem::parse_roots(ca, &bundle)?;
                verifier.pinned = pem::parse_certificates(ca, &bundle)?;
            }
            (_, None) => {
                let system = rustls_native_certs::load_native_certs().certs;
                Arc::make_mut(&mut verifier.roots).add_parsable_certificates(system);
            }
        }
        let versions = match self.versions {
            TlsVersions::Both => vec![&TLS13, &TLS12],
            TlsVersions::Only12 => vec![&TLS12],
            TlsVersions::Only13 => vec![&TLS13],
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                let identity = pem::parse_identity((cert, &cert.read()?), (key, &key.read()?))?;
                builder.with_client_cert_resolver(identity)
            }
        };
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        config.enable_sni = !self.omits_server_name;
        Ok(config)
    }
}

#[derive(Debug)]
struct Verifier {
    check: VerifyMode,
    roots: Arc<RootCertStore>,
    /// The certificates in the CA file. A server may present one of them directly, as PostgreSQL's manual describes.
    pinned: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.check == VerifyMode::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(shown)?;
        let signed = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        );
        match signed {
            // The validity period is checked before this error is raised.
            Err(error)
                if self.pinned.contains(shown)
                    && error.to_string().contains("CaUsedAsEndEntity") => {}
            signed => signed?,
        }
        if self.check == VerifyMode::CaAndName {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(shown)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme doesn't determine the curve, so it can have several algorithms.
        let schemes = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signature.scheme);
        for algorithm in schemes.flat_map(|(_, algorithms)| *algorithms) {
            if key
                .verify_signature(*algorithm, message, signature.signature())
                .is_ok()
            {
                return Ok(HandshakeSignatureValid::assertion());
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &public_key(shown)?,
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Extracts a certificate's key, without trusting it. PostgreSQL's manual creates version 1 certificates, which only
/// webpki's parser for trust anchors can read.
fn public_key(
    certificate: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let parsed =
        webpki::anchor_from_trusted_cert(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(webpki::spki_for_anchor(&parsed))
}
