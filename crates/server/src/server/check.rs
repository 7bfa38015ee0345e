//! `corndogs run --check`: finds what would stop a node at startup, without using its data directory or a port.

use std::net::SocketAddr;
use std::path::Path;

use super::certificates::NodeTls;
use super::error::{ServerError, start_error};
use super::{config_checks, logging};
use crate::access::files::{MissingFiles, load_rules};
use crate::config::{Config, NotifyConfig};
use crate::reload::{FileError, NamedFile};
use crate::tls::{PeerFiles, ServerFiles, ServerTls, check_certificate_file, check_key_file};

/// Checks the configuration and its files. Mistakes that only a new node rejects are warnings, so that they don't block
/// the upgrade of a cluster that runs with them. `missing_config` is the configuration file, if it doesn't exist.
///
/// # Errors
/// What would make a restarting node exit, an unusable webhook, or a misspelled environment variable.
pub fn check(
    mut config: Config,
    missing: MissingFiles,
    missing_config: Option<&Path>,
) -> Result<(), ServerError> {
    logging::init(&config);
    if let Some(path) = missing_config {
        tracing::warn!(
            "the configuration file {path:?} does not exist; it is treated as empty, and must exist when the node starts"
        );
    }
    config.reject_misspelled_variables()?;
    if missing == MissingFiles::Allow {
        skip_missing_tls_files(&mut config)?;
        skip_missing_webhook_files(&mut config)?;
    }
    config_checks::check_webhook(&config)?;
    config_checks::check_settings(&config, false)?;
    NodeTls::load(&config)?;
    if let Some(file) = &config.access {
        check_access(file, missing)?;
    }
    check_addresses(&config)
}

fn skip_missing_webhook_files(config: &mut Config) -> Result<(), FileError> {
    let mut is_complete = true;
    for file in config.notify.iter().flat_map(NotifyConfig::files) {
        is_complete &= MissingFiles::Allow.apply(file.read())?.is_some();
    }
    config.notify.take_if(|_| !is_complete);
    Ok(())
}

/// Removes the TLS settings that can't be loaded because a file is missing, and checks their other files individually.
fn skip_missing_tls_files(config: &mut Config) -> Result<(), FileError> {
    if let Some(files) = &config.tls
        && !check_existing_files(files)?
    {
        config.tls = None;
    }
    let is_complete = match &config.peer_tls {
        Some(PeerFiles::Certificate(files)) => check_existing_files(&files.to_server_files())?,
        Some(PeerFiles::Secret(file)) => MissingFiles::Allow.apply(file.read())?.is_some(),
        None => true,
    };
    if !is_complete {
        config.peer_tls = None;
    }
    Ok(())
}

/// Checks the files that exist, and returns whether all do.
fn check_existing_files(files: &ServerFiles) -> Result<bool, FileError> {
    let exists = |checked: Result<(), FileError>| {
        MissingFiles::Allow
            .apply(checked)
            .map(|found| found.is_some())
    };
    let has_cert = exists(check_certificate_file(&files.cert))?;
    let has_key = exists(check_key_file(&files.key))?;
    let has_ca = exists(
        files
            .client_ca
            .as_ref()
            .map_or(Ok(()), check_certificate_file),
    )?;
    if has_cert && has_key && !has_ca {
        ServerTls::load(&ServerFiles {
            client_ca: None,
            ..files.clone()
        })?;
    }
    Ok(has_cert && has_key && has_ca)
}

fn check_access(file: &NamedFile, missing: MissingFiles) -> Result<(), FileError> {
    let Some(text) = missing.apply(file.read())? else {
        return Ok(());
    };
    let rules =
        load_rules(file, &text, missing).map_err(|reason| FileError::invalid(file, reason))?;
    for entry in &rules.ignored {
        tracing::warn!("{}: {entry}", file.path.display());
    }
    for doubt in &rules.doubts {
        let path = file.path.display();
        tracing::warn!("{path}: {doubt}; a new node would reject this file");
    }
    Ok(())
}

/// Rejects two listeners on the same port.
fn check_addresses(config: &Config) -> Result<(), ServerError> {
    let peers = config.cluster.as_ref().map(|cluster| cluster.peer_listen);
    let mut earlier: Vec<(&str, SocketAddr)> = Vec::new();
    for (name, address) in [
        ("listen", Some(config.listen)),
        ("http-listen", Some(config.http_listen)),
        ("admin-listen", config.admin_listen),
        ("peer-listen", peers),
    ] {
        let Some(address) = address else { continue };
        if let Some((other, _)) = earlier.iter().find(|(_, used)| overlap(*used, address)) {
            let port = address.port();
            let why =
                format!("--{other} and --{name} both use port {port}; choose different ports");
            return Err(start_error("cannot listen")(why));
        }
        earlier.push((name, address));
    }
    Ok(())
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let has_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    let shares_ip = one.ip() == other.ip() || (has_wildcard && one.is_ipv4() == other.is_ipv4());
    shares_ip && one.port() == other.port() && one.port() != 0
}
