//! The options for notifications.

use super::origin::ConfigError;
use super::settings::{Config, ConfigBuilder};
use super::sources::host_name;
use super::webhook_url::{NotifyConfig, WebhookUrl};

impl ConfigBuilder {
    pub(super) fn build_notify_config(&mut self) -> Result<Option<NotifyConfig>, ConfigError> {
        let config = &self.config;
        let secret_file = config.named_file("notify-secret-file");
        let invalid = |name, reason: &str| Err(config.invalid_option(name, reason.to_owned()));
        let url = match (self.notify_url.take(), config.named_file("notify-url-file")) {
            (Some(url), None) => WebhookUrl::Text(url),
            (None, Some(file)) => WebhookUrl::File(file),
            (Some(_), Some(_)) => {
                return invalid("notify-url-file", "cannot be combined with notify-url");
            }
            (None, None) if secret_file.is_some() => {
                return invalid(
                    "notify-secret-file",
                    "requires notify-url or notify-url-file",
                );
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(NotifyConfig {
            url,
            secret_file,
            format: self.notify_format,
        }))
    }
}

impl Config {
    /// The URL that notifications link to, without a trailing slash.
    pub fn dashboard_link(&self) -> String {
        match (&self.dashboard_url, self.http_listen) {
            (Some(url), _) => url.clone(),
            (None, address) if !self.remote_dashboard => {
                format!("http://localhost:{}", address.port())
            }
            (None, address) if address.ip().is_unspecified() => {
                format!("http://{}:{}", host_name(), address.port())
            }
            (None, address) => format!("http://{address}"),
        }
    }
}
