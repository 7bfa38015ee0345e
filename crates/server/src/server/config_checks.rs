//! Checks for settings and files that are probably mistakes. A new node rejects them. A node that has already run with
//! them logs a warning and continues, because its cluster may need it.

use super::data_dir::is_initialized;
use super::error::ServerError;
use crate::api::convert::page_token::CLIENT_MAX_MESSAGE_BYTES;
use crate::config::Config;
use crate::diagnostics::incident_log::Webhook;
use crate::reload::FileError;
use crate::tls::PeerFiles;
use crate::tls::secret_warnings;

/// Checks the configuration before anything is written.
///
/// # Errors
/// The problem that must be fixed, if the data directory is new.
pub(super) fn check_config(config: &Config) -> Result<(), ServerError> {
    let is_new = !is_initialized(&config.data_dir);
    check_settings(config, is_new)?;
    match check_webhook(config) {
        Err(error) if !is_new => {
            tracing::warn!("{error}; this node cannot send notifications until that is fixed");
            Ok(())
        }
        checked => checked,
    }
}

/// Checks the files of the webhook, without calling it.
pub(super) fn check_webhook(config: &Config) -> Result<(), ServerError> {
    let loaded = Webhook::of(config)
        .map(|webhook| webhook.load())
        .transpose();
    loaded
        .map(drop)
        .map_err(super::error::start_error("cannot set up notifications"))
}

/// Checks the configuration for a node that is new, or for one that has run before.
pub(super) fn check_settings(config: &Config, is_new: bool) -> Result<(), ServerError> {
    if !config.unknown_variables.is_empty() {
        let names = config.unknown_variables.join(", ");
        tracing::warn!(
            "ignoring unknown environment variables: {names}; see `corndogs run --help` for all options"
        );
    }
    if config.max_payload >= CLIENT_MAX_MESSAGE_BYTES {
        tracing::warn!(
            "max-payload is {} bytes, but gRPC clients accept messages over 4 MiB only if configured to; other clients will claim such tasks without ever receiving them",
            config.max_payload
        );
    }
    if config.is_explicit("archive-retention")
        && matches!(
            config.max_archive,
            crate::node::history::SizeLimit::Bytes(_)
        )
    {
        tracing::warn!(
            "--archive-retention takes precedence over --max-archive, which then only triggers a warning; to limit the archive by size, leave --archive-retention unset"
        );
    }
    for overruled in &config.overruled {
        tracing::warn!("{overruled}");
    }
    for doubt in &config.doubts {
        match is_new {
            true => return Err(doubt.clone().into()),
            false => tracing::warn!("{doubt}"),
        }
    }
    let Some(PeerFiles::Secret(file)) = &config.peer_tls else {
        return Ok(());
    };
    let Some(why) = secret_warnings::inspect(file)? else {
        return Ok(());
    };
    if is_new {
        let problem = format!("{why}; generate a secret with `corndogs cluster secret FILE`");
        return Err(FileError::invalid(file, problem).into());
    }
    tracing::warn!(
        "{}: {why}; replace the secret on all nodes, as described in docs/operations/tls.md",
        file.path.display()
    );
    Ok(())
}
