//! The sources of configuration values, and the host name.

use std::collections::BTreeMap;
use std::path::Path;

use super::options::{ConfigOption, OPTIONS};
use super::origin::{
    CONFIG_ENV_VAR, ConfigError, DEFAULTS_ENV_VAR, Origin, SourcedValue, invalid_value,
};
use super::package_defaults::PackageDefaults;
use super::toml_text;
use super::value::QuotedValue;
use super::webhook_url::displayed;

/// All sources that can supply an option's value.
pub(super) struct Sources<'a> {
    pub flags: &'a BTreeMap<String, String>,
    pub env: &'a BTreeMap<String, String>,
    pub file: BTreeMap<&'static str, SourcedValue>,
    pub defaults: PackageDefaults,
}

impl Sources<'_> {
    /// The values that operators have set for an option. The first takes precedence.
    pub fn explicit_values(&self, option: &ConfigOption) -> Vec<SourcedValue> {
        let flag = self.flags.get(option.name);
        let flag = flag.map(|value| (value.clone(), Origin::Flag(option.name)));
        let mut given: Vec<SourcedValue> = flag.into_iter().collect();
        if !self.defaults.is_env_var_default(option) {
            given.extend(self.env_values(option));
        }
        given.extend(self.file.get(option.name).cloned());
        given
    }

    /// The default from the package, systemd unit, image or chart, which applies unless an operator has set the option.
    pub fn package_default(&self, option: &ConfigOption) -> Option<SourcedValue> {
        let weak = self.defaults.is_env_var_default(option);
        let variable = weak.then(|| self.env_values(option).next()).flatten();
        variable.or_else(|| self.defaults.value(option))
    }

    fn env_values(&self, option: &ConfigOption) -> impl Iterator<Item = SourcedValue> {
        option.env_vars().filter_map(|variable| {
            let value = self.env.get(&variable).filter(|value| !value.is_empty())?;
            Some((value.clone(), Origin::Variable(variable)))
        })
    }
}

/// Parses the file into its keys, each of which must be an option, and their values as text.
pub(super) fn parse_config_file(
    path: &Path,
    text: &str,
) -> Result<BTreeMap<&'static str, (String, Origin)>, ConfigError> {
    let table: toml::Table = toml_text::parse(text).map_err(|reason| ConfigError::File {
        file: path.to_owned(),
        reason,
    })?;
    let mut values = BTreeMap::new();
    for (key, value) in table {
        let Some(option) = OPTIONS.iter().find(|option| option.name == key) else {
            let meant = key.replace('_', "-").to_ascii_lowercase();
            let mut meant = OPTIONS.iter().filter(|option| option.name == meant);
            return Err(ConfigError::UnknownKey {
                file: path.to_owned(),
                key: QuotedValue::new(&key),
                meant: meant.next().map(|option| option.name),
            });
        };
        let origin = Origin::File(path.to_owned(), option.name);
        let value = match value {
            toml::Value::String(text) => text,
            toml::Value::Integer(number) => number.to_string(),
            toml::Value::Boolean(switch) => switch.to_string(),
            other => {
                return Err(invalid_value(
                    &origin,
                    displayed(option.name, &other.to_string()),
                    "must be a string, a whole number, true or false".to_owned(),
                ));
            }
        };
        values.insert(option.name, (value, origin));
    }
    Ok(values)
}

/// The environment variables that Corndogs reads.
pub(super) fn read_env_vars() -> Result<BTreeMap<String, String>, ConfigError> {
    let ours = OPTIONS.iter().flat_map(ConfigOption::env_vars);
    let mut env = BTreeMap::new();
    for name in ours.chain([CONFIG_ENV_VAR, DEFAULTS_ENV_VAR].map(str::to_owned)) {
        let Some(value) = std::env::var_os(&name) else {
            continue;
        };
        let Ok(value) = value.into_string() else {
            return Err(invalid_value(
                &Origin::Variable(name),
                "(not UTF-8)",
                "must be UTF-8".to_owned(),
            ));
        };
        env.insert(name, value);
    }
    Ok(env)
}

/// The host name; in a pod, the pod's name.
pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}
