//! The names of connection settings, and typed access to their values.

use std::collections::BTreeMap;
use std::str::FromStr;

/// Settings that an environment variable can provide.
const VARIABLES: [(&str, &str); 29] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("dbname", "PGDATABASE"),
    ("gssencmode", "PGGSSENCMODE"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("schema", "PGSCHEMA"),
    ("service", "PGSERVICE"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("user", "PGUSER"),
];
const WITHOUT_VARIABLE: [&str; 7] = [
    "fallback_application_name",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "pgbouncer",
    "tcp_user_timeout",
];
/// Settings that affect neither the relay's results nor its security. They are accepted so that the application's URL
/// works unchanged.
const IGNORED: [&str; 13] = [
    "client_encoding",
    "connection_limit",
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "pool_max_conns",
    "pool_min_conns",
    "pool_timeout",
    "socket_timeout",
    "sslcompression",
    "sslpassword",
    "statement_cache_size",
    "timezone",
];

/// Looks up an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

pub fn is_keyword(name: &str) -> bool {
    VARIABLES.iter().any(|(keyword, _)| *keyword == name)
        || WITHOUT_VARIABLE.contains(&name)
        || IGNORED.contains(&name)
}

/// A setting's name for messages. It includes the environment variable, which may be where the value came from.
pub fn describe(name: &str) -> String {
    match VARIABLES.iter().find(|(keyword, _)| *keyword == name) {
        Some((_, variable)) => format!("{name} ({variable})"),
        None => name.to_owned(),
    }
}

/// Values by keyword. No error shows a value, because it may be part of a password that was not quoted.
#[derive(Default, PartialEq, Eq)]
pub struct Settings(pub BTreeMap<String, String>);

impl Settings {
    /// Sets a value, replacing any earlier one.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let lowercase = name.to_ascii_lowercase();
        let (keyword, value) = match (&*lowercase, value) {
            ("ssl", "true") | ("requiressl", "1") => ("sslmode", "require"),
            ("requiressl", "0") => ("sslmode", "prefer"),
            ("ssl" | "requiressl", _) => {
                return Err(format!("unsupported value for {lowercase}; use sslmode"));
            }
            ("keepalives_retries", _) => ("keepalives_count", value),
            other => other,
        };
        if !is_keyword(keyword) {
            return Err(
                match name.bytes().all(|c| c.is_ascii_lowercase() || c == b'_') {
                    true => format!("unknown option `{name}`"),
                    false => "unknown option (not shown, because it may be part of the password)"
                        .to_owned(),
                },
            );
        }
        if value.contains('\0') {
            return Err(format!("{keyword} must not contain a NUL character"));
        }
        self.0.insert(keyword.to_owned(), value.to_owned());
        Ok(())
    }

    /// The settings in `PG…` environment variables.
    pub fn from_environment(environment: Environment) -> Self {
        let mut values = BTreeMap::new();
        if environment("PGREQUIRESSL").is_some_and(|value| value.starts_with('1')) {
            values.insert("sslmode".to_owned(), "require".to_owned());
        }
        for (keyword, variable) in VARIABLES {
            values.extend(environment(variable).map(|value| (keyword.to_owned(), value)));
        }
        Self(values)
    }

    pub fn add_defaults(&mut self, defaults: Self) {
        for (keyword, value) in defaults.0 {
            self.0.entry(keyword).or_insert(value);
        }
    }

    /// An empty value selects the built-in default.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    pub fn list(&self, name: &str) -> Vec<&str> {
        self.get(name)
            .map_or(Vec::new(), |value| value.split(',').collect())
    }

    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let number = self.get(name).map(|value| value.trim().parse());
        number
            .transpose()
            .map_err(|_| format!("{} must be a whole number", describe(name)))
    }

    /// An empty value is invalid here: `sslmode=$UNSET` must not weaken the connection.
    pub fn choice(&self, name: &str, choices: &[&str]) -> Result<Option<&str>, String> {
        match self.0.get(name).map(String::as_str) {
            Some(value) if !choices.contains(&value) => Err(format!(
                "{} must be one of {}",
                describe(name),
                choices.join(", ")
            )),
            value => Ok(value),
        }
    }
}
