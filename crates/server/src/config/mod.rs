//! The server's configuration, validated once. In order of precedence, values come from flags, environment variables,
//! the configuration file and package defaults.
//!
//! Each option consists of an entry in [`OPTIONS`], and a field of [`Config`] with its default (`settings.rs`).

mod cluster_name;
mod log_format;
mod memory_limit;
mod node_id;
mod notifications;
mod options;
mod origin;
mod package_defaults;
mod settings;
mod sources;
#[cfg(test)]
mod tests;
pub mod time_parser;
mod tls;
pub mod toml_text;
pub(crate) mod typos;
mod url_template;
pub mod value;
mod warnings;
mod webhook_url;

use std::collections::BTreeMap;
use std::path::Path;

pub use cluster_name::ClusterName;
pub(crate) use memory_limit::memory_limit;
pub use options::{ConfigOption, OPTIONS};
use origin::{CONFIG_ENV_VAR, invalid_value};
pub use origin::{ConfigError, Origin, OverriddenValue, Setting};
use package_defaults::PackageDefaults;
use settings::ConfigBuilder;
pub use settings::{ClusterConfig, Config, LogFormat};
pub(crate) use sources::host_name;
use sources::{Sources, parse_config_file, read_env_vars};
use value::QuotedValue;
pub use webhook_url::{MessageFormat, NotifyConfig, WebhookUrl};

use crate::reload::read_text;

/// The flag that specifies the TOML file; it is not a valid key in that file.
pub const CONFIG_FLAG: &str = "config";
const GIB: usize = 1 << 30;

/// The configuration files specified by the flag and the environment variable. Only the first is read.
fn config_files(
    flags: &BTreeMap<String, String>,
    env: &BTreeMap<String, String>,
) -> Vec<(String, Origin)> {
    let flag = flags.get(CONFIG_FLAG);
    let flag = flag.map(|path| (path.clone(), Origin::Flag(CONFIG_FLAG)));
    let variable = env.get(CONFIG_ENV_VAR).filter(|path| !path.is_empty());
    let variable = variable.map(|path| (path.clone(), Origin::Variable(CONFIG_ENV_VAR.to_owned())));
    flag.into_iter().chain(variable).collect()
}

impl Config {
    /// Resolves the configuration from the flags, the process's environment, the file that either of them specifies,
    /// and the host name.
    pub fn load(flags: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        Self::load_with(flags, read_text)
    }

    /// Like [`Config::load`], but `read` supplies the text of the file.
    pub fn load_with(
        flags: &BTreeMap<String, String>,
        read: impl FnOnce(&Path) -> std::io::Result<String>,
    ) -> Result<Self, ConfigError> {
        let env = read_env_vars()?;
        let names = std::env::vars_os().filter(|(_, value)| !value.is_empty());
        let names = names.filter_map(|(name, _)| name.into_string().ok());
        let unknown_variables = warnings::unknown_env_vars(names);
        let host_name = host_name();
        let named = config_files(flags, &env);
        let overruled = OverriddenValue::find_all("CONFIG", &named);
        let known = |config: Self| Self {
            unknown_variables,
            overruled: [overruled, config.overruled].concat(),
            ..config
        };
        let Some((path, origin)) = named.first() else {
            return Self::resolve(flags, &env, None, &host_name).map(known);
        };
        let text = read(Path::new(path)).map_err(|error| {
            let reason =
                warnings::value_warning("FILE", path).map_or(error.to_string(), str::to_owned);
            invalid_value(origin, path, reason)
        })?;
        Self::resolve(flags, &env, Some((Path::new(path), &text)), &host_name).map(known)
    }

    /// Combines flags (by option name), environment variables and a file's text, for the given host name. An empty
    /// environment variable counts as unset.
    pub fn resolve(
        flags: &BTreeMap<String, String>,
        env: &BTreeMap<String, String>,
        file: Option<(&Path, &str)>,
        host_name: &str,
    ) -> Result<Self, ConfigError> {
        let file = match file {
            Some((path, text)) => parse_config_file(path, text)?,
            None => BTreeMap::new(),
        };
        let sources = Sources {
            flags,
            env,
            file,
            defaults: PackageDefaults::from_env(env)?,
        };
        let mut draft = ConfigBuilder::default();
        for option in OPTIONS {
            let given = sources.explicit_values(option);
            let usual = sources.package_default(option);
            if option.name == "data-dir" && !given.is_empty() {
                draft.config.usual_data_dir = usual.clone().map(|(path, _)| path.into());
            }
            let overruled = OverriddenValue::find_all(option.value_name, &given);
            draft.config.overruled.extend(overruled);
            let first = given.into_iter().next().or(usual);
            let (value, origin) =
                first.unwrap_or_else(|| (option.default.to_owned(), Origin::Default));
            let shown = webhook_url::displayed(option.name, &value);
            if origin != Origin::Default {
                let doubt = warnings::value_warning(option.value_name, &value);
                (option.set)(&mut draft, &value).map_err(|reason| {
                    let reason = doubt.map_or(reason.clone(), |doubt| format!("{doubt}; {reason}"));
                    invalid_value(&origin, shown, reason)
                })?;
                let doubts = &mut draft.config.doubts;
                doubts.extend(doubt.map(|doubt| invalid_value(&origin, shown, doubt.to_owned())));
            }
            draft.config.settings.push(Setting {
                name: option.name,
                value: shown.to_owned(),
                origin,
            });
        }
        draft.finish(host_name)
    }

    /// Whether the server serves other machines and has no access file.
    pub fn is_exposed_without_auth(&self) -> bool {
        self.access.is_none() && self.insecure_clients
    }

    /// Without an access file, every client has full access, so serving other machines requires an explicit opt-in.
    fn check_client_security(&self) -> Result<(), ConfigError> {
        let listeners = [
            ("listen", Some(self.listen)),
            ("http-listen", Some(self.http_listen)),
            ("admin-listen", self.admin_listen),
        ];
        let mut listeners = listeners.into_iter();
        let exposed = listeners.find(|(_, at)| at.is_some_and(|at| !at.ip().is_loopback()));
        match exposed {
            Some((name, _)) if self.access.is_none() && !self.insecure_clients => {
                let reason = "clients on other machines must be authenticated; set --access FILE or CORNDOGS_ACCESS \
                              (generate the file with `corndogs access init DIR`), or set --insecure-clients true or \
                              CORNDOGS_INSECURE_CLIENTS=true, which lets anyone who can reach this address read and modify all data";
                Err(self.invalid_option(name, reason.to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// The effective configuration in one line, with the origin of each value that is not a default.
    pub fn describe(&self) -> String {
        let shown: Vec<String> = self
            .settings
            .iter()
            .filter(|setting| !setting.value.is_empty())
            .map(Setting::to_string)
            .collect();
        shown.join(", ")
    }

    /// The error for a value that conflicts with other options.
    fn invalid_option(&self, name: &str, reason: String) -> ConfigError {
        let setting = self.settings.iter().find(|setting| setting.name == name);
        let (origin, value) = match setting {
            Some(setting) => (setting.origin.clone(), setting.value.clone()),
            None => (Origin::Default, String::new()),
        };
        invalid_value(&origin, &value, reason)
    }
}

impl ConfigBuilder {
    /// Runs the checks that involve more than one option.
    fn finish(mut self, host_name: &str) -> Result<Config, ConfigError> {
        self.config.cluster = self.build_cluster_config(host_name)?;
        self.config.notify = self.build_notify_config()?;
        let insecure_peers = self.insecure_peers;
        let mut config = self.config;
        config.tls = config.client_side_tls()?;
        config.peer_tls = config.peer_side_tls()?;
        config.check_peer_security(insecure_peers)?;
        config.access = config.named_file("access");
        config.check_client_security()?;
        if config.max_message > GIB {
            return Err(config.invalid_option("max-message", "must be at most 1GiB".to_owned()));
        }
        if config.max_payload >= config.max_message {
            // Report the option that was set explicitly, because a default is not the operator's mistake.
            let payload_set = config
                .settings
                .iter()
                .any(|s| s.name == "max-payload" && s.origin != Origin::Default);
            let (name, reason) = if payload_set {
                (
                    "max-payload",
                    format!(
                        "must be less than max-message ({} bytes)",
                        config.max_message
                    ),
                )
            } else {
                (
                    "max-message",
                    format!(
                        "must be more than max-payload ({} bytes)",
                        config.max_payload
                    ),
                )
            };
            return Err(config.invalid_option(name, reason));
        }
        Ok(config)
    }

    fn build_cluster_config(
        &mut self,
        host_name: &str,
    ) -> Result<Option<ClusterConfig>, ConfigError> {
        let parts = (self.node_id, self.peer_listen, self.members.take());
        let (Some(node_id), Some(peer_listen), Some(members)) = parts else {
            return self.check_no_cluster_options().map(|()| None);
        };
        let node_id = node_id
            .resolve(&members, host_name)
            .map_err(|reason| self.config.invalid_option("node-id", reason))?;
        if !members.contains_key(&node_id) {
            return Err(self
                .config
                .invalid_option("members", format!("does not contain node-id {node_id}")));
        }
        Ok(Some(ClusterConfig {
            node_id,
            peer_listen,
            members,
        }))
    }

    fn check_no_cluster_options(&self) -> Result<(), ConfigError> {
        let (given, missing): (Vec<_>, Vec<_>) = self
            .config
            .settings
            .iter()
            .filter(|s| ["node-id", "peer-listen", "members"].contains(&s.name))
            .partition(|s| s.origin != Origin::Default);
        if given.is_empty() {
            return Ok(());
        }
        let given: Vec<String> = given
            .iter()
            .map(|s| format!("{} {}", s.origin, QuotedValue::new(&s.value)))
            .collect();
        let missing: Vec<String> = missing.iter().map(|s| format!("--{}", s.name)).collect();
        Err(ConfigError::HalfCluster {
            given: given.join(" and "),
            missing: missing.join(" and "),
        })
    }
}

#[cfg(test)]
mod fuzz;
