//! What is known about a client from its connection.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;

use super::caller::Caller;
use super::caller_limits::CallerUsage;
use super::error::AccessDenied;
use super::rules::AccessRules;
use super::{jwt, token};

/// The client of a connection. The caller of its last call is cached, because a client presents the same credential
/// repeatedly.
pub struct ClientInfo {
    /// Its source address.
    pub from: Option<IpAddr>,
    /// The names in its client certificate.
    pub names: Vec<String>,
    /// The policy of the listener that accepted the connection.
    pub door: ListenerPolicy,
    pub(super) known: Mutex<Option<ResolvedCaller>>,
}

/// The access policy of an address that the server listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerPolicy {
    /// The requests whose host name is checked.
    pub hosts: HostCheck,
    /// Whether other machines get more than probes and metrics.
    pub has_remote_api: bool,
    /// Whether this is the `--admin-listen` address, or that option is unset.
    pub has_controls: bool,
    /// Whether statistics and probes are available to every client at this address.
    pub is_for_operators: bool,
    /// Whether clients must authenticate.
    pub needs: AuthRequirement,
}

/// The requests that must name this machine as their host, because their callers are trusted for reaching the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostCheck {
    /// None.
    Off,
    /// Those of browsers, unless they have a credential.
    Browsers,
    /// Those of browsers, and none except probes may have passed a proxy. With TLS, a client names the certificate's host.
    Proxies,
    /// All except probes, and they must not have passed a proxy.
    All,
}

/// When a caller must authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthRequirement {
    /// Only if the access rules require it.
    Sometimes,
    /// Always: the other address requires client certificates, and this one must not offer a way around that.
    Always,
    /// Always: the request may come from another site's page in a browser.
    Name,
}

/// An authenticated caller and its resource usage on the node.
#[derive(Clone)]
pub struct ResolvedCaller {
    /// Its identity and permissions.
    pub caller: Arc<Caller>,
    /// Its current resource usage.
    pub account: Arc<CallerUsage>,
    /// The fingerprint of its credential, if it presented one.
    pub fingerprint: Option<Fingerprint>,
    /// The credential that it presented, and the rules that it was checked against.
    pub(super) proof: Arc<(Option<Vec<u8>>, Arc<AccessRules>)>,
}

/// Identifies a token or certificate without revealing it.
#[derive(Clone, Copy)]
pub struct Fingerprint {
    /// The hash of the credential.
    pub exact: u64,
    /// For a JWT, the hash of the issuer and subject that it names, whether or not it is valid.
    pub identity: Option<u64>,
}

impl ClientInfo {
    /// A client from that address, with the names in its certificate.
    pub fn new(from: Option<IpAddr>, names: Vec<String>, door: ListenerPolicy) -> Self {
        Self {
            from,
            names,
            door,
            known: Mutex::new(None),
        }
    }

    /// The resource usage of the caller that made the last call; `None` before the first call.
    pub fn caller_usage(&self) -> Option<Arc<CallerUsage>> {
        let known = self.known.lock();
        known.as_ref().map(|known| known.account.clone())
    }

    /// Identifies a call's token or else its certificate, without revealing it.
    pub fn fingerprint(&self, authorization: Option<&[u8]>) -> Option<Fingerprint> {
        let hash = |bytes: &[u8]| {
            token::digest(bytes)
                .first_chunk()
                .copied()
                .map(u64::from_le_bytes)
        };
        let identity = authorization
            .and_then(jwt::from_header)
            .and_then(jwt::claimed_identity);
        Some(Fingerprint {
            exact: hash(authorization.or(self.names.first().map(String::as_bytes))?)?,
            identity: identity.and_then(|identity| hash(identity.as_bytes())),
        })
    }

    /// A client on this machine, without a certificate.
    pub fn local() -> Self {
        let door = ListenerPolicy {
            hosts: HostCheck::All,
            has_remote_api: true,
            has_controls: true,
            is_for_operators: false,
            needs: AuthRequirement::Sometimes,
        };
        Self::new(None, Vec::new(), door)
    }

    /// A copy of this client that must present a token: it may be another site's page, in a browser on a trusted
    /// machine.
    pub fn with_untrusted_origin(&self) -> Self {
        let door = ListenerPolicy {
            needs: AuthRequirement::Name,
            ..self.door
        };
        Self::new(self.from, self.names.clone(), door)
    }

    /// Its source network. One client may have many addresses, so all addresses of an IPv6 network (RFC 6177) count as
    /// one.
    pub(super) fn network(&self) -> Option<IpAddr> {
        self.from.map(|from| match from.to_canonical() {
            IpAddr::V6(address) => {
                let [a, b, c, d, ..] = address.segments();
                IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
            }
            address => address,
        })
    }
}

impl AccessRules {
    /// Identifies the caller from the connection and the `authorization` metadata, which takes precedence.
    ///
    /// # Errors
    /// If the credential is invalid, or a required one is missing.
    pub fn authenticate(
        &self,
        visitor: &ClientInfo,
        authorization: Option<&[u8]>,
    ) -> Result<Arc<Caller>, AccessDenied> {
        if let Some(shown) = authorization.filter(|_| self.accepts_tokens()) {
            return self.authenticate_token(shown);
        }
        let mut certified = visitor.names.iter();
        let certified = certified.find_map(|name| self.by_certificate.get(name));
        match (certified, visitor.door.needs) {
            (Some(caller), _) => Ok(caller.clone()),
            (None, AuthRequirement::Name) => Err(AccessDenied::OtherName),
            (None, AuthRequirement::Always) => Err(AccessDenied::NoToken),
            (None, AuthRequirement::Sometimes) => Ok(self.anybody.clone()),
        }
    }
}
