//! The endpoint's URL.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use hyper::Uri;
use hyper::header::HeaderValue;

/// An `http` or `https` URL. It is displayed without its path and query, which may contain a secret.
#[derive(Debug, Clone)]
pub struct EndpointUrl {
    pub(crate) absolute: Uri,
    /// The path and query.
    pub(crate) target: Uri,
    pub(crate) host: HeaderValue,
}

impl FromStr for EndpointUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || "expected a URL such as http://127.0.0.1:8000/tasks".to_owned();
        let absolute: Uri = text.parse().map_err(|_| expected())?;
        let (Some("http" | "https"), Some(authority)) =
            (absolute.scheme_str(), absolute.authority())
        else {
            return Err(expected());
        };
        if authority.as_str().contains('@') {
            return Err(
                "must not contain credentials; send an Authorization header with --header-file"
                    .into(),
            );
        }
        // An invalid port would otherwise be replaced by the scheme's default.
        let has_invalid_port = authority.as_str() != authority.host() && authority.port().is_none();
        if authority.host().is_empty() || has_invalid_port {
            return Err(expected());
        }
        let target = match absolute.query() {
            Some(query) => format!("{}?{query}", absolute.path()),
            None => absolute.path().to_owned(),
        };
        Ok(Self {
            host: authority.as_str().parse().map_err(|_| expected())?,
            target: target.parse().map_err(|_| expected())?,
            absolute,
        })
    }
}

impl EndpointUrl {
    /// Whether the scheme is `https`.
    pub fn uses_tls(&self) -> bool {
        self.absolute.scheme_str() == Some("https")
    }

    /// Whether the host is `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        let host = self.absolute.host().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
    }

    /// Whether the scheme, host and port are written alike.
    pub fn has_origin_of(&self, other: &Self) -> bool {
        self.uses_tls() == other.uses_tls()
            && self.absolute.authority() == other.absolute.authority()
    }
}

impl fmt::Display for EndpointUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.absolute.scheme_str().unwrap_or_default();
        write!(f, "{scheme}://{}", self.host.to_str().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_and_query_are_sent_but_not_displayed() {
        let url: EndpointUrl = "https://[::1]:8443?key=secret".parse().unwrap();
        assert_eq!(url.target, "/?key=secret");
        assert_eq!(url.to_string(), "https://[::1]:8443");
    }

    #[test]
    fn incomplete_and_ambiguous_urls_are_rejected() {
        for text in [
            "",
            "web:80",
            "/tasks",
            "ftp://web",
            "http://:80",
            "http://web:99999",
            "http://a:b@web",
        ] {
            assert!(text.parse::<EndpointUrl>().is_err(), "{text}");
        }
    }
}
