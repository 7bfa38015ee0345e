//! libpq's connection service file, which has a `[section]` of settings for each service.

use std::path::{Path, PathBuf};

use corndogs_net::reload::NamedFile;

use super::keywords::{Environment, Settings};

const DEFAULT_SYSTEM_DIR: &str = "/etc/postgresql-common";

/// Reads a service's settings from the user's file, or else from the system's. Blocks.
pub fn load(service: &str, environment: Environment) -> Result<Settings, String> {
    let in_home = environment("HOME").map(|home| Path::new(&home).join(".pg_service.conf"));
    let of_user = environment("PGSERVICEFILE")
        .map(PathBuf::from)
        .or(in_home.filter(|path| path.exists()));
    let system_dir = environment("PGSYSCONFDIR").unwrap_or_else(|| DEFAULT_SYSTEM_DIR.to_owned());
    let of_system =
        Some(Path::new(&system_dir).join("pg_service.conf")).filter(|path| path.exists());
    for path in of_user.into_iter().chain(of_system) {
        let origin = "service file".to_owned();
        let file = NamedFile { origin, path };
        let text = file.read().map_err(|error| error.to_string())?;
        let found = find_service(&String::from_utf8_lossy(&text), service);
        if let Some(settings) =
            found.map_err(|why| format!("service file {:?}, {why}", file.path))?
        {
            return Ok(settings);
        }
    }
    Err(format!(
        "service {service:?} is not defined in PGSERVICEFILE, ~/.pg_service.conf or {system_dir}/pg_service.conf"
    ))
}

/// As in libpq, values are not quoted, and the first value of a setting wins.
pub fn find_service(text: &str, service: &str) -> Result<Option<Settings>, String> {
    let heading = format!("[{service}]");
    let mut lines = text
        .lines()
        .map(str::trim)
        .zip(1_usize..)
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    if !lines.any(|(line, _)| line.starts_with(&heading)) {
        return Ok(None);
    }
    let mut settings = Settings::default();
    for (line, number) in lines.take_while(|(line, _)| !line.starts_with('[')) {
        let mut setting = Settings::default();
        let stored = match line.split_once('=') {
            None => Err("expected NAME=VALUE".to_owned()),
            Some((name, _)) if name.eq_ignore_ascii_case("service") => {
                Err("services cannot be nested".to_owned())
            }
            Some((name, value)) => setting.set(name, value),
        };
        stored.map_err(|why| format!("line {number}: {why}"))?;
        settings.add_defaults(setting);
    }
    Ok(Some(settings))
}
