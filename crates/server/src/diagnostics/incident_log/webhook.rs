//! The webhook that receives notifications. Its URL is a secret, which no error or log line contains.

use std::time::Duration;

use corndogs_push::{Delivery, Endpoint, EndpointSettings, EndpointUrl};

use super::message::Sender;
use crate::blocking;
use crate::config::{Config, MessageFormat, NotifyConfig, WebhookUrl};
use crate::node::Node;
use crate::proto::v1alpha1::Task;
use crate::reload::{FileError, content_lines};

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Webhook {
    config: NotifyConfig,
    sender: Sender,
}

#[derive(Default)]
pub struct SendError {
    pub message: String,
    /// The delay that the webhook asked for; 0 if it did not.
    pub retry_after_s: i64,
    /// Whether the webhook rejected the message's contents.
    pub is_rejection: bool,
}

impl From<String> for SendError {
    fn from(message: String) -> Self {
        Self {
            message,
            ..Self::default()
        }
    }
}

impl Webhook {
    /// The configured webhook, if there is one.
    pub fn of(config: &Config) -> Option<Self> {
        Some(Self {
            config: config.notify.clone()?,
            sender: Sender {
                cluster_name: config.cluster_name.clone(),
                dashboard: config.dashboard_link(),
                ..Sender::default()
            },
        })
    }

    pub fn sender(&self, node: &Node) -> Sender {
        Sender {
            cluster_id: node.peers().cluster_id().unwrap_or_default(),
            format: self.config.format,
            ..self.sender.clone()
        }
    }

    /// Reads the files. Each message does this, so the secrets can be replaced without a restart.
    pub fn load(&self) -> Result<Endpoint, String> {
        let is_text = self.config.format == MessageFormat::Ntfy;
        let headers = ["content-type: text/plain; charset=utf-8", "title: Corndogs"];
        let endpoint = Endpoint::new(EndpointSettings {
            url: self.url()?,
            uses_proxy: true,
            headers: headers
                .iter()
                .filter(|_| is_text)
                .flat_map(|header| header.parse())
                .collect(),
            header_file: None,
            secret_file: self
                .config
                .secret_file
                .as_ref()
                .map(|file| file.path.clone()),
            retry_on: Vec::new(),
            timeout: TIMEOUT,
        });
        endpoint.map_err(|error| error.replace("--secret-file", "--notify-secret-file"))
    }

    fn url(&self) -> Result<EndpointUrl, String> {
        let format = self.config.format;
        let file = match &self.config.url {
            WebhookUrl::Text(url) => return format.endpoint(url),
            WebhookUrl::File(file) => file,
        };
        let text = file.read().map_err(|error| error.to_string())?;
        let url = match content_lines(&text).collect::<Vec<_>>()[..] {
            [line] => format.endpoint(&String::from_utf8_lossy(line)),
            _ => Err("must contain one URL".to_owned()),
        };
        url.map_err(|reason| FileError::invalid(file, reason).to_string())
    }

    /// Posts a task's payload once.
    pub async fn send(&self, task: &Task) -> Result<(), SendError> {
        let webhook = self.clone();
        let endpoint = blocking::run(move || webhook.load())
            .await
            .map_err(|error| error.to_string())??;
        // Errors omit the response's body and location, which often repeat the URL's path, and also the host.
        Err(match endpoint.deliver(task).await {
            Delivery::Accepted(_) => return Ok(()),
            Delivery::Unreachable(message)
            | Delivery::Failed {
                message,
                status: None,
            } => message
                .replace(&endpoint.url().to_string(), "the webhook")
                .into(),
            Delivery::Throttled(_, delay) | Delivery::Unavailable(_, delay) => SendError {
                retry_after_s: delay.unwrap_or(0),
                .."the webhook asked to be called again later (HTTP 429 or 503)"
                    .to_owned()
                    .into()
            },
            Delivery::Failed {
                status: Some(status),
                ..
            } => SendError {
                is_rejection: matches!(status, 400 | 413 | 422),
                ..format!("the webhook responded with HTTP {status}").into()
            },
        })
    }
}
