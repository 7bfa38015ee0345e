//! The URLs and secrets of notifications.

use std::fmt;

use corndogs_push::EndpointUrl;

use crate::reload::NamedFile;

/// Where notifications are sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotifyConfig {
    /// The webhook.
    pub url: WebhookUrl,
    /// The file with the signing keys.
    pub secret_file: Option<NamedFile>,
    /// What the webhook expects.
    pub format: MessageFormat,
}

/// The service for which a message is written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum MessageFormat {
    #[default]
    Slack,
    Teams,
    GoogleChat,
    Discord,
    Ntfy,
}

impl MessageFormat {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Ok(match &*text.trim().to_lowercase() {
            "slack" => Self::Slack,
            "teams" => Self::Teams,
            "google-chat" => Self::GoogleChat,
            "discord" => Self::Discord,
            "ntfy" => Self::Ntfy,
            _ => return Err("must be slack, teams, google-chat, discord or ntfy".to_owned()),
        })
    }

    /// The URL to post to. With the one that Discord supplies, `Retry-After` is in milliseconds, and a message that was
    /// not saved causes no error.
    pub(crate) fn endpoint(self, url: &str) -> Result<EndpointUrl, String> {
        if self != Self::Discord {
            return WebhookUrl::parse(url);
        }
        let url = url
            .trim()
            .replacen("/api/webhooks/", "/api/v10/webhooks/", 1);
        let (path, query) = url.split_once('?').unwrap_or((&url, ""));
        let others = query
            .split('&')
            .filter(|pair| !pair.is_empty() && !pair.starts_with("wait="));
        let query: Vec<_> = others.chain(["wait=true"]).collect();
        WebhookUrl::parse(&format!("{path}?{}", query.join("&")))
    }
}

impl NotifyConfig {
    pub(crate) fn files(&self) -> impl Iterator<Item = &NamedFile> {
        let url = match &self.url {
            WebhookUrl::Text(_) => None,
            WebhookUrl::File(file) => Some(file),
        };
        self.secret_file.iter().chain(url)
    }
}

/// The source of a webhook's URL.
#[derive(Clone, PartialEq, Eq)]
pub enum WebhookUrl {
    /// The URL itself.
    Text(String),
    /// A file that contains it.
    File(NamedFile),
}

impl fmt::Debug for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

const HIDDEN: &str = "(hidden)";

impl WebhookUrl {
    pub(crate) fn parse(text: &str) -> Result<EndpointUrl, String> {
        text.trim()
            .parse()
            .map_err(|_| "must be an http or https URL without a user name or password".to_owned())
    }
}

/// An option's value for logs and errors. A secret is also hidden if it was given in place of its file.
pub(super) fn displayed<'a>(option: &str, value: &'a str) -> &'a str {
    match option == "notify-url" && !value.is_empty()
        || option.starts_with("notify-") && is_secret(value)
    {
        true => HIDDEN,
        false => value,
    }
}

fn is_secret(value: &str) -> bool {
    value.contains("://") || value.starts_with("whsec_")
}

pub(super) fn check_secret_path(text: &str) -> Result<(), String> {
    match text.is_empty() || is_secret(text) {
        true => Err("must be the path of a file that contains the value".to_owned()),
        false => Ok(()),
    }
}

pub(super) fn parse_dashboard_url(text: &str) -> Result<String, String> {
    let url = text.trim().trim_end_matches(['/', '#']);
    match WebhookUrl::parse(url).is_ok()
        && url.len() <= 255
        && !url.contains(['?', '#', '|', '<', '>'])
    {
        true => Ok(url.to_owned()),
        false => Err("must be a URL without a query, such as https://jobs.example.com".to_owned()),
    }
}
