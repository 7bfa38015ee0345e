//! Connection settings, resolved as in libpq: from the connection string, then its service, then the environment. No
//! message reveals the password.
//!
//! The driver's parser is not used, because it knows neither certificates nor the environment, and reads several
//! settings differently from libpq.

mod connection_string;
#[cfg(test)]
mod fuzz;
pub(crate) mod hosts;
mod keywords;
mod password_file;
mod security;
mod service_file;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use corndogs_console::escape::escape_control;
use tokio_postgres::config::{ChannelBinding, Config, SslMode, SslNegotiation, TargetSessionAttrs};

pub use connection_string::EXAMPLE_URL;
use hosts::DatabaseHost;
use keywords::Settings;
use password_file::PasswordFile;
use security::TlsPolicy;

/// The address of a database, and the credentials for it.
pub struct DatabaseConfig {
    /// The driver's settings that all hosts share.
    pub(crate) config: Config,
    pub(crate) hosts: Vec<DatabaseHost>,
    pub(crate) tls: TlsPolicy,
    pub(crate) password_file: Option<PasswordFile>,
    /// The time limit for each address, including TLS and authentication.
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) shuffles_hosts: bool,
    /// Whether a pooler shares server connections between clients; `None` if that must be detected.
    pub(crate) is_pooled: Option<bool>,
    /// A warning about a setting that has no effect.
    pub warning: Option<&'static str>,
    schema: Option<String>,
}

impl DatabaseConfig {
    /// Parses a connection string. `variable` looks up the environment variables that `psql` uses.
    ///
    /// # Errors
    /// If a setting is invalid or unsupported.
    pub fn parse(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let mut settings = connection_string::parse(text)?;
        let environment = Settings::from_environment(&variable);
        if let Some(service) = settings.get("service").or(environment.get("service")) {
            let defaults = service_file::load(service, &variable)?;
            settings.add_defaults(defaults);
        }
        settings.add_defaults(environment);
        let home = variable("HOME").map(PathBuf::from);
        let tls = TlsPolicy::from_settings(&settings, home.as_deref())?;
        let timeout_s = positive(&settings, "connect_timeout")?;
        let target = settings.get("target_session_attrs");
        let ignored_target =
            target.filter(|target| !["any", "read-write", "primary"].contains(target));
        Ok(Self {
            config: driver_config(&settings, tls.mode)?,
            hosts: DatabaseHost::list(&settings)?,
            tls,
            password_file: PasswordFile::select(&settings, home.as_deref()),
            connect_timeout: timeout_s.map(|seconds| Duration::from_secs(seconds.max(2).into())),
            shuffles_hosts: settings.choice("load_balance_hosts", &["disable", "random"])?
                == Some("random"),
            is_pooled: settings
                .get("pgbouncer")
                .map(|value| value != "0" && !value.eq_ignore_ascii_case("false")),
            warning: ignored_target.map(
                |_| "target_session_attrs is ignored, because only the primary can delete rows",
            ),
            schema: settings.get("schema").map(str::to_owned),
        })
    }

    /// Returns a table's SQL name, qualified with the schema if one is configured.
    pub fn qualified_table(&self, name: &str) -> String {
        match &self.schema {
            Some(schema) => format!("\"{}\".{name}", schema.replace('"', "\"\"")),
            None => name.to_owned(),
        }
    }

    /// The database's name for use in messages.
    pub fn display_name(&self) -> String {
        let hosts: Vec<_> = self.hosts.iter().map(ToString::to_string).collect();
        let database = self.config.get_dbname().unwrap_or_default();
        escape_control(&format!("postgresql://{}/{database}", hosts.join(",")))
    }
}

/// Zero and negative numbers select the default.
fn positive(settings: &Settings, name: &str) -> Result<Option<u32>, String> {
    Ok(settings
        .number::<i32>(name)?
        .filter(|number| *number > 0)
        .map(i32::unsigned_abs))
}

fn driver_config(settings: &Settings, mode: SslMode) -> Result<Config, String> {
    let mut config = Config::new();
    let user = settings
        .get("user")
        .map(str::to_owned)
        .or_else(|| whoami::username().ok());
    let user = user.ok_or("no user is specified, and this process has no user name")?;
    let application = settings
        .get("application_name")
        .or(settings.get("fallback_application_name"));
    config
        .dbname(settings.get("dbname").unwrap_or(&user))
        .user(&user)
        .application_name(application.unwrap_or("corndogs"))
        .target_session_attrs(TargetSessionAttrs::ReadWrite);
    if let Some(password) = settings.get("password") {
        config.password(password);
    }
    if let Some(options) = settings.get("options") {
        config.options(options);
    }
    config.channel_binding(
        match settings.choice("channel_binding", &["disable", "prefer", "require"])? {
            Some("disable") => ChannelBinding::Disable,
            Some("require") => ChannelBinding::Require,
            _ => ChannelBinding::Prefer,
        },
    );
    if settings.choice("sslnegotiation", &["postgres", "direct"])? == Some("direct") {
        if mode != SslMode::Require {
            return Err("sslnegotiation=direct requires sslmode=require or stricter".to_owned());
        }
        config.ssl_negotiation(SslNegotiation::Direct);
    }
    set_tcp_options(&mut config, settings)?;
    Ok(config)
}

fn set_tcp_options(config: &mut Config, settings: &Settings) -> Result<(), String> {
    config.keepalives(settings.number::<i32>("keepalives")? != Some(0));
    if let Some(seconds) = positive(settings, "keepalives_idle")? {
        config.keepalives_idle(Duration::from_secs(seconds.into()));
    }
    if let Some(seconds) = positive(settings, "keepalives_interval")? {
        config.keepalives_interval(Duration::from_secs(seconds.into()));
    }
    if let Some(count) = positive(settings, "keepalives_count")? {
        config.keepalives_retries(count);
    }
    if let Some(ms) = positive(settings, "tcp_user_timeout")? {
        config.tcp_user_timeout(Duration::from_millis(ms.into()));
    }
    Ok(())
}
