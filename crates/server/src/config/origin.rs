//! The origins of configuration values, and errors that report them.

use std::fmt;
use std::path::PathBuf;

use super::value::QuotedValue;

/// The environment variable that overrides the defaults of options; it is not an option itself.
pub(super) const DEFAULTS_ENV_VAR: &str = "CORNDOGS_DEFAULTS";
/// The environment variable that specifies the TOML file; it is not an option either.
pub(super) const CONFIG_ENV_VAR: &str = "CORNDOGS_CONFIG";

/// A value and its origin.
pub(super) type SourcedValue = (String, Origin);

/// Where a value came from, displayed so that an operator can find it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The built-in default.
    Default,
    /// A default set by the package, systemd unit, image or chart.
    Usual(&'static str),
    /// A flag of that name.
    Flag(&'static str),
    /// An environment variable.
    Variable(String),
    /// A key of the TOML file.
    File(PathBuf, &'static str),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Usual(name) => write!(f, "{}: {name}", DEFAULTS_ENV_VAR),
            Self::Flag(name) => write!(f, "--{name}"),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::File(path, key) => write!(f, "{}: {key}", path.display()),
        }
    }
}

/// The effective value of one option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The option's name, without leading dashes.
    pub name: &'static str,
    /// The value as it was written; empty if the option is unset.
    pub value: String,
    /// Where the value came from.
    pub origin: Origin,
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)?;
        match self.origin {
            Origin::Default => Ok(()),
            _ => write!(f, " ({})", self.origin),
        }
    }
}

/// A value that has no effect, because another one takes precedence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverriddenValue {
    /// The origin and value that were overridden.
    pub loser: String,
    /// The origin and value that take precedence.
    pub winner: String,
}

impl OverriddenValue {
    /// Finds the overridden values of an option; the effective value is the first in `given`. The values of file
    /// options are omitted: an operator may have passed a secret instead of its path, and it must not appear in the
    /// log.
    pub(super) fn find_all(value_name: &str, given: &[(String, Origin)]) -> Vec<Self> {
        let Some((first, others)) = given.split_first() else {
            return Vec::new();
        };
        let told = |(value, origin): &(String, Origin)| match value_name {
            "FILE" | "WEBHOOK_URL" => origin.to_string(),
            _ => format!("{origin} {}", QuotedValue::new(value)),
        };
        let lost = others.iter().filter(|(value, _)| *value != first.0);
        lost.map(|other| Self {
            loser: told(other),
            winner: told(first),
        })
        .collect()
    }
}

impl fmt::Display for OverriddenValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { loser, winner } = self;
        write!(f, "{loser} is ignored: {winner} takes precedence")
    }
}

/// An invalid configuration. This is a usage error, so the process exits with status 2.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A value that its option does not accept.
    #[error("{origin}: bad value {value}: {reason}")]
    BadValue {
        /// Where the value came from.
        origin: Origin,
        /// The rejected value.
        value: QuotedValue,
        /// What the option expects.
        reason: String,
    },
    /// A key in the file that matches no option.
    #[error("{}: unknown key {key}{}", file.display(), meant.map(|meant| format!("; did you mean {meant}?")).unwrap_or_default())]
    UnknownKey {
        /// The TOML file.
        file: PathBuf,
        /// The key.
        key: QuotedValue,
        /// The option that was probably intended.
        meant: Option<&'static str>,
    },
    /// Environment variables whose names are almost those of options. Only `run --check` rejects them.
    #[error("misspelled environment variables: {0}; correct or remove them")]
    MisspelledVariables(String),
    /// The file is not valid TOML.
    #[error("{}: {reason}", file.display())]
    File {
        /// The TOML file.
        file: PathBuf,
        /// The parser's error.
        reason: String,
    },
    /// Only some of the cluster options are set.
    #[error(
        "incomplete cluster configuration: {given} without {missing}; set all three options for a cluster, or none for a single node"
    )]
    HalfCluster {
        /// The options that are set, with their values.
        given: String,
        /// The options that are missing.
        missing: String,
    },
    /// Some TLS options are set without others that they require.
    #[error("incomplete TLS configuration: {given} without {missing}; {rule}")]
    HalfTls {
        /// The options that are set, with their values.
        given: String,
        /// The options that are missing.
        missing: String,
        /// Which options must be set together.
        rule: &'static str,
    },
}

/// The error for a value that its option does not accept.
pub(super) fn invalid_value(origin: &Origin, value: &str, reason: String) -> ConfigError {
    ConfigError::BadValue {
        origin: origin.clone(),
        value: QuotedValue::new(value),
        reason,
    }
}
