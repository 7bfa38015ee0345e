//! Detects likely configuration mistakes: values with quotes that a shell would have removed, and misspelled
//! environment variables.

use super::Config;
use super::options::{ConfigOption, OPTIONS};
use super::origin::{CONFIG_ENV_VAR, ConfigError, DEFAULTS_ENV_VAR};
use super::typos;

const ENV_PREFIX: &str = "CORNDOGS_";
const SUGGESTION: &str = "did you mean";
/// From this many letters on, including the prefix, a name with two typos is still recognized.
const LONG_NAME_LETTERS: usize = 16;

/// Environment variables that have the prefix of options but are used by clients, programs that `corndogs work` runs,
/// tests and scripts. A trailing `*` matches any suffix.
const NON_OPTION_ENV_VARS: &[&str] = &[
    "CORNDOGS_ADDRESS",
    "CORNDOGS_ANSWERS",
    "CORNDOGS_AWAY_*",
    "CORNDOGS_BIN",
    "CORNDOGS_BURST_TASKS",
    "CORNDOGS_CANCELLATIONS",
    "CORNDOGS_DISK_MIB",
    "CORNDOGS_FAULT_ROUNDS",
    "CORNDOGS_FIGURES_TASKS",
    "CORNDOGS_FUZZ_*",
    "CORNDOGS_IDLE_STREAMS",
    "CORNDOGS_JEPSEN_*",
    "CORNDOGS_KILL_ROUNDS",
    "CORNDOGS_LEASES",
    "CORNDOGS_LIMIT_*",
    "CORNDOGS_LIVES",
    "CORNDOGS_MADE_UP_VERSION",
    "CORNDOGS_METADATA_*",
    "CORNDOGS_NEW_FORMAT",
    "CORNDOGS_PAUSES_*",
    "CORNDOGS_OLD_BIN",
    "CORNDOGS_POSTGRES",
    "CORNDOGS_QUEUES",
    "CORNDOGS_RESTART_ROUNDS",
    "CORNDOGS_RETRY_*",
    "CORNDOGS_RUN",
    "CORNDOGS_SCARCE_TASKS",
    "CORNDOGS_SCHEDULE_KILLS",
    "CORNDOGS_SEED",
    "CORNDOGS_SETTINGS_*",
    "CORNDOGS_SIMULATION_*",
    "CORNDOGS_STREAM_*",
    "CORNDOGS_SUBMITS_PER_S",
    "CORNDOGS_TASK_*",
    "CORNDOGS_TEST_*",
    "CORNDOGS_TLS_CA",
    "CORNDOGS_TOKEN_FILE",
    "CORNDOGS_TRACE_PICTURE",
    "CORNDOGS_WAITERS",
];

/// Whether Kubernetes generates this environment variable for a service called `corndogs` or `corndogs-…`.
fn is_kubernetes_env_var(name: &str) -> bool {
    let is_port = |rest: &str| {
        let digits = rest.trim_start_matches(|digit: char| digit.is_ascii_digit());
        let protocols = ["_TCP", "_UDP", "_SCTP"];
        digits.len() < rest.len() && protocols.iter().any(|name| digits.starts_with(name))
    };
    name.ends_with("_PORT")
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name
            .match_indices("_PORT_")
            .any(|(at, found)| is_port(&name[at + found.len()..]))
}

/// The unknown environment variables that look like options, each with a suggestion if there is one.
pub(super) fn unknown_env_vars(names: impl Iterator<Item = String>) -> Vec<String> {
    let ours: Vec<String> = OPTIONS.iter().flat_map(ConfigOption::env_vars).collect();
    let is_other = |name: &str| {
        NON_OPTION_ENV_VARS
            .iter()
            .any(|other| match other.strip_suffix('*') {
                Some(beginning) => name.starts_with(beginning),
                None => *other == name,
            })
    };
    let is_known = |name: &String| {
        [CONFIG_ENV_VAR, DEFAULTS_ENV_VAR].contains(&name.as_str())
            || ours.contains(name)
            || is_other(name)
            || is_kubernetes_env_var(name)
    };
    let mut unknown: Vec<String> = names
        .filter(|name| name.to_ascii_uppercase().starts_with(ENV_PREFIX) && !is_known(name))
        .map(|name| {
            let meant = find_near_miss(&name, &ours);
            meant.map_or(name.clone(), |meant| {
                format!("{name} ({SUGGESTION} {meant}?)")
            })
        })
        .collect();
    unknown.sort_unstable();
    unknown
}

/// The known name that differs from this one only in case, underscores and a typo or two.
fn find_near_miss<'a>(name: &str, known: &'a [String]) -> Option<&'a String> {
    let letters = |name: &str| name.replace('_', "").to_ascii_uppercase();
    let typed = letters(name);
    let close = known.iter().filter_map(|candidate| {
        let wanted = letters(candidate);
        let limit = if wanted.len() < LONG_NAME_LETTERS {
            1
        } else {
            2
        };
        Some((typos::count(&typed, &wanted, limit)?, candidate))
    });
    close.min().map(|(_, candidate)| candidate)
}

impl Config {
    /// Rejects the unknown environment variables that are near misses of options. Others may belong to other programs.
    pub(crate) fn reject_misspelled_variables(&self) -> Result<(), ConfigError> {
        let unknown = self.unknown_variables.iter().map(String::as_str);
        let misspelled: Vec<&str> = unknown.filter(|text| text.contains(SUGGESTION)).collect();
        match misspelled.is_empty() {
            true => Ok(()),
            false => Err(ConfigError::MisspelledVariables(misspelled.join(", "))),
        }
    }
}

/// The reason why a value is probably a mistake. `kind` is the value's placeholder in the help.
pub(super) fn value_warning(kind: &str, value: &str) -> Option<&'static str> {
    let is_quoted =
        |quote: char| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    let is_path = ["DIR", "FILE"].contains(&kind);
    if value.ends_with(['\r', '\n']) {
        Some(
            "the value ends with a line break, possibly from a file with Windows line endings; remove it",
        )
    } else if value.trim() != value {
        Some("the value has a leading or trailing space; remove it")
    } else if ['"', '\''].into_iter().any(is_quoted) {
        Some("the value is enclosed in quotes, which are not stripped here; remove them")
    } else if is_path && (value == "~" || value.starts_with("~/")) {
        Some("~ is not expanded here; use the full path")
    } else if is_path && value.contains(['$', '%']) && contains_env_var(value) {
        Some("environment variables are not expanded here; use the full path")
    } else {
        None
    }
}

/// Whether a path has `$HOME`, `${HOME}` or `%HOME%` in it.
fn contains_env_var(path: &str) -> bool {
    path.split('/').any(|part| {
        let name = part
            .strip_prefix('$')
            .or_else(|| part.strip_prefix('%')?.strip_suffix('%'));
        let name = name.map(|name| name.trim_matches(['{', '}']));
        name.is_some_and(|name| {
            !name.is_empty()
                && name
                    .bytes()
                    .all(|byte| byte == b'_' || byte.is_ascii_alphanumeric())
        })
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn unknown_among(names: &[&str]) -> Vec<String> {
        unknown_env_vars(names.iter().map(|name| (*name).to_owned()))
    }

    #[test]
    fn variables_that_nobody_knows_are_named() {
        assert_eq!(
            unknown_among(&[
                "CORNDOGS_DATADIR",
                "CORNDOGS_VOLUME",
                "CORNDOGS_DATA_DIR",
                "HOME",
                "corndogs_listen"
            ]),
            [
                "CORNDOGS_DATADIR (did you mean CORNDOGS_DATA_DIR?)",
                "CORNDOGS_VOLUME",
                "corndogs_listen (did you mean CORNDOGS_LISTEN?)",
            ]
        );
        let of_kubernetes = [
            "CORNDOGS_SERVICE_HOST",
            "CORNDOGS_SERVICE_PORT",
            "CORNDOGS_SERVICE_PORT_GRPC",
            "CORNDOGS_PORT",
            "CORNDOGS_PORT_5080_TCP",
            "CORNDOGS_PORT_5080_TCP_ADDR",
            "CORNDOGS_ADMIN_SERVICE_HOST",
            "CORNDOGS_ADMIN_PORT_5070_TCP_PROTO",
        ];
        assert_eq!(unknown_among(&of_kubernetes), [""; 0]);
        assert_eq!(
            unknown_among(&["CORNDOGS_PORT_NUMBER"]),
            ["CORNDOGS_PORT_NUMBER"]
        );
    }

    #[test]
    fn only_near_misses_get_a_suggestion() {
        assert_eq!(
            unknown_among(&[
                "CORNDOGS_ACESS",
                "CORNDOGS_MAX_PAILAOD",
                "CORNDOGS_MAX_RETRIES",
                "CORNDOGS_TOKEN"
            ]),
            [
                "CORNDOGS_ACESS (did you mean CORNDOGS_ACCESS?)",
                "CORNDOGS_MAX_PAILAOD (did you mean CORNDOGS_MAX_PAYLOAD?)",
                "CORNDOGS_MAX_RETRIES",
                "CORNDOGS_TOKEN",
            ]
        );
    }

    /// Checks every environment variable that appears in the sources of clients, tests and scripts.
    #[test]
    fn our_own_variables_are_known() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut names = Vec::new();
        for directory in [
            "benches",
            "clients",
            "cluster",
            "examples",
            "jepsen-lite",
            "src",
            "tests",
        ] {
            collect_env_vars(&root.join(directory), &mut names);
        }
        assert!(names.len() > 50, "{names:?}");
        assert_eq!(unknown_env_vars(names.into_iter()), [""; 0]);
    }

    fn collect_env_vars(path: &Path, names: &mut Vec<String>) {
        if path.is_dir() {
            let entries = std::fs::read_dir(path).unwrap();
            entries.for_each(|entry| collect_env_vars(&entry.unwrap().path(), names));
            return;
        }
        let Ok(text) = std::fs::read_to_string(path) else {
            return;
        };
        names.extend(text.match_indices(ENV_PREFIX).filter_map(|(at, _)| {
            let is_part = |letter: char| {
                letter == '_' || letter.is_ascii_uppercase() || letter.is_ascii_digit()
            };
            let rest = &text[at..];
            let name = &rest[..rest.find(|letter| !is_part(letter)).unwrap_or(rest.len())];
            // A name that ends with an underscore is only a prefix.
            (!name.ends_with('_')).then(|| name.to_owned())
        }));
    }
}
