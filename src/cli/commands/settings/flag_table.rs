//! Parses a TOML table with the flags of a command, so that a key means the same as its flag.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::num::ParseIntError;

use clap::builder::Resettable;
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, Args, Command, FromArgMatches, value_parser};
use corndogs_console::escape::{escape_control, escape_name};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::keys::quote_key;
use crate::cli::output::name_hints::did_you_mean;
use crate::cli::syntax::synonyms::with_synonyms;
use crate::config::value::QuotedValue;

/// Larger floats may have been rounded.
const MAX_EXACT_FLOAT: f64 = 9_007_199_254_740_991.0;

/// The key of a queue's table that contains the tables of its stages, and the kind of those tables.
pub const STAGE: &str = "stage";

/// A mistake, and its byte offset in the file.
pub type Problem = (usize, String);
/// The offsets of a table's keys, by the names of their flags.
pub type KeyOffsets = BTreeMap<String, usize>;

#[derive(Clone, Copy, PartialEq)]
enum Shape {
    Switch,
    Single,
    List,
    Table,
}

/// A parser for the tables of one kind. Building it takes much longer than parsing a table.
pub struct FlagTable {
    command: Command,
    /// The name and shape of each flag, by its folded spellings.
    flags: BTreeMap<String, (String, Shape)>,
    /// The folded keys that belong into another kind of table, and the remedy for them.
    misplaced: (BTreeSet<String>, &'static str),
}

/// One occurrence of a flag.
struct Word {
    flag: String,
    value: Option<String>,
    at: usize,
}

impl FlagTable {
    pub fn new<F: Args>(kind: &'static str) -> Self {
        let command = with_synonyms(F::augment_args(Command::new(kind)));
        let mut flags = BTreeMap::new();
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            let Some(name) = arg.get_long() else { continue };
            let shape = match arg.get_action() {
                ArgAction::SetTrue => Shape::Switch,
                ArgAction::Append if arg.get_value_delimiter().is_some() => Shape::List,
                ArgAction::Append => Shape::Table,
                _ => Shape::Single,
            };
            for spelling in arg.get_all_aliases().into_iter().flatten().chain([name]) {
                flags.insert(fold(spelling), (name.to_owned(), shape));
            }
        }
        let command = command.mut_args(adapt).no_binary_name(true);
        Self {
            command,
            flags,
            misplaced: Default::default(),
        }
    }

    /// Makes the error for one of the flags `F` name a remedy, instead of a similar key.
    pub fn with_misplaced<F: Args>(mut self, remedy: &'static str) -> Self {
        let others = F::augment_args(Command::new(""));
        let keys = others.get_arguments().filter_map(Arg::get_long).map(fold);
        self.misplaced = (keys.collect(), remedy);
        self
    }

    fn has_stages(&self) -> bool {
        self.command.get_name() == "queue"
    }

    /// Parses the table of the object `name`, whose header is at the offset `at`. It skips a queue's stages.
    pub fn parse<F: FromArgMatches>(
        &mut self,
        (name, at): (&str, usize),
        table: &DeTable,
    ) -> Result<(F, KeyOffsets), Problem> {
        let (mut words, mut offsets) = (Vec::new(), KeyOffsets::new());
        for (key, value) in table {
            let (key, at) = (key.get_ref(), key.span().start);
            if self.has_stages() && is_stage_key(key) {
                continue;
            }
            let Some((flag, shape)) = self.flags.get(&fold(key)) else {
                return Err((at, self.describe_unknown(name, key, value.get_ref())));
            };
            if let Some(other) = offsets.insert(flag.clone(), at) {
                let why = format!("{flag}: given twice, in different spellings; remove one");
                return Err((at.max(other), why));
            }
            let added = add_words(&mut words, flag, *shape, value);
            added.map_err(|(at, why)| (at, format!("{flag}: {why}")))?;
        }
        let arguments = words.iter().map(|word| match &word.value {
            Some(value) => format!("--{}={value}", word.flag),
            None => format!("--{}", word.flag),
        });
        let arguments = arguments.chain(["--".to_owned(), name.to_owned()]);
        let matches = self.command.try_get_matches_from_mut(arguments);
        let flags = matches.and_then(|mut matches| F::from_arg_matches_mut(&mut matches));
        let flags = flags.map_err(|error| describe_error(&error, &words, at))?;
        Ok((flags, offsets))
    }

    fn describe_unknown(&self, name: &str, key: &str, value: &DeValue) -> String {
        let (shown, (misplaced, remedy)) = (escape_name(key), &self.misplaced);
        if misplaced.contains(&fold(key)) {
            return format!("{shown}: {remedy}");
        }
        let (header, noun, option) = match self.command.get_name() {
            STAGE => ("queue.NAME.stage", "queue", " --stage"),
            kind => (kind, kind, ""),
        };
        let names = self.flags.values().map(|(name, _)| name.clone());
        let names = names.chain(self.has_stages().then(|| STAGE.to_owned()));
        let remedy = match did_you_mean(&key.replace('_', "-"), names) {
            _ if fold(key) == "paused" => {
                format!("; use `corndogs {noun} pause{option}`, which a file never undoes")
            }
            _ if noun == "queue" && ["smooth", "count-from-end"].map(fold).contains(&fold(key)) => {
                "; it is an option of a named limit, so use a table [limit.NAME] instead of rate-limit".to_owned()
            }
            similar if !similar.is_empty() => similar,
            _ if value.is_table() => {
                let quoted = escape_name(&quote_key(&format!("{name}.{key}")));
                let stage = match self.has_stages() {
                    true => format!(", and a stage is {}", stage_header(name, key)),
                    false => String::new(),
                };
                format!("; a name with a dot needs quotes, as in [{header}.{quoted}]{stage}")
            }
            _ => format!("; the keys are the options of `corndogs {noun} set{option}`"),
        };
        format!("{shown}: unknown key{remedy}")
    }
}

pub fn is_stage_key(key: &str) -> bool {
    fold(key).trim_end_matches('s') == STAGE
}

/// The header of a stage's table, for messages.
pub fn stage_header(queue: &str, stage: &str) -> String {
    let [queue, stage] = [queue, stage].map(|name| escape_name(&quote_key(name)));
    format!("[queue.{queue}.{STAGE}.{stage}]")
}

/// Removes the differences between `max-attempts`, `max_attempts` and `maxAttempts`.
pub fn fold(key: &str) -> String {
    key.replace(['-', '_'], "").to_ascii_lowercase()
}

/// A file has arrays and tables, so it can express every name that the server accepts, unlike a command line.
fn adapt(arg: Arg) -> Arg {
    let takes_values = arg.get_action().takes_values();
    let arg = arg.ignore_case(takes_values);
    match arg.get_long() {
        Some("metadata") => {
            arg.value_parser(|pair: &str| serde_json::from_str::<(String, String)>(pair))
        }
        Some("max-claims-per-s") => arg.conflicts_with(Resettable::<clap::Id>::Reset),
        _ if arg.get_value_delimiter().is_some() => arg
            .value_delimiter(None)
            .value_parser(value_parser!(String)),
        _ => arg,
    }
}

fn add_words(
    words: &mut Vec<Word>,
    flag: &str,
    shape: Shape,
    value: &Spanned<DeValue>,
) -> Result<(), Problem> {
    let at = value.span().start;
    let mut add = |value, at| {
        let flag = flag.to_owned();
        words.push(Word { flag, value, at });
    };
    match (shape, value.get_ref()) {
        _ if flag == "payload-file" => {
            return Err((
                at,
                "a settings file reads no other files; use payload or payload-base64".to_owned(),
            ));
        }
        (Shape::Table, DeValue::Table(entries)) => {
            for (key, value) in entries {
                let (key, at) = (key.get_ref(), key.span().start);
                if value.get_ref().is_table() {
                    return Err((
                        at,
                        format!("a name with a dot needs quotes, as in {flag}.\"example.com\""),
                    ));
                }
                let pair = match flag {
                    "metadata" => serde_json::json!([key, to_exact_text(value)?]).to_string(),
                    _ => format!("{key}={}", to_text(value)?),
                };
                add(Some(pair), at);
            }
        }
        (Shape::Table, _) => {
            return Err((
                at,
                format!("must be a table, as in {flag} = {{ name = 2 }}"),
            ));
        }
        (Shape::List, DeValue::Array(items)) if items.is_empty() && flag == "queue" => {
            return Err((
                at,
                "must not be empty; omit the key to cover all queues".to_owned(),
            ));
        }
        (Shape::List, DeValue::Array(items)) => {
            for item in items {
                add(Some(to_text(item)?), item.span().start);
            }
        }
        (Shape::List, _) => {
            for item in to_text(value)?.split(',') {
                add(Some(item.trim().to_owned()), at);
            }
        }
        (Shape::Switch, _) => match to_text(value)?.to_ascii_lowercase().as_str() {
            "true" => add(None, at),
            "false" => {}
            _ => return Err((at, "must be true or false".to_owned())),
        },
        (Shape::Single, _) if ["payload", "unique-key"].contains(&flag) => {
            add(Some(to_exact_text(value)?), at)
        }
        (Shape::Single, _) => add(Some(to_text(value)?), at),
    }
    Ok(())
}

/// Keeps the digits of a decimal number, such as the version `2.0`. The chart rejects numbers in these keys.
fn to_exact_text(value: &Spanned<DeValue>) -> Result<String, Problem> {
    match value.get_ref() {
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        _ => to_text(value),
    }
}

fn to_text(value: &Spanned<DeValue>) -> Result<String, Problem> {
    let invalid = |why: &str| (value.span().start, why.to_owned());
    match value.get_ref() {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Boolean(switch) => Ok(switch.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|_| invalid("the number is too large")),
        // Helm writes integers as floats.
        DeValue::Float(number) => match number.as_str().parse::<f64>() {
            Ok(whole) if whole.fract() == 0.0 && whole.abs() <= MAX_EXACT_FLOAT => {
                Ok(format!("{whole:.0}"))
            }
            _ => Ok(number.as_str().to_owned()),
        },
        DeValue::Datetime(_) => Err(invalid(
            "a date or time needs quotes; a duration is written like \"1h30m\"",
        )),
        DeValue::Array(_) | DeValue::Table(_) => Err(invalid("must be a single string or number")),
    }
}

fn describe_error(error: &clap::Error, words: &[Word], header_at: usize) -> Problem {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    // Flags are described like `--retention <DURATION>`.
    let flag_in = |kind| {
        let described = context(kind);
        let name = described.split([' ', '[', '=']).next().unwrap_or_default();
        name.trim_start_matches('-').to_owned()
    };
    let (flag, value) = (
        flag_in(ContextKind::InvalidArg),
        context(ContextKind::InvalidValue),
    );
    let mut given = words.iter().filter(|word| word.flag == flag);
    let word = given
        .clone()
        .find(|word| word.value.as_ref() == Some(&value));
    let at = word
        .or_else(|| given.next())
        .map_or(header_at, |word| word.at);
    let why = match (error.kind(), error.source()) {
        (ErrorKind::MissingRequiredArgument, _) => {
            return (at, format!("{flag}: missing; add this key"));
        }
        (ErrorKind::ArgumentConflict, _) => {
            let other = flag_in(ContextKind::PriorArg);
            return (
                at,
                format!("{flag}: cannot be combined with {other}; remove one"),
            );
        }
        (_, Some(source)) if source.is::<ParseIntError>() => "must be a whole number".to_owned(),
        (_, Some(source)) => escape_control(&source.to_string().replace("--", "")),
        _ if value.is_empty() => "must not be empty".to_owned(),
        _ => format!("must be one of {}", context(ContextKind::ValidValue)),
    };
    (
        at,
        format!("{flag}: invalid value {}: {why}", QuotedValue::new(&value)),
    )
}
