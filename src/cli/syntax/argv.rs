//! Brings command-line arguments into the form that the parser expects, and explains common mistakes.

use std::collections::VecDeque;
use std::error::Error as _;
use std::ffi::OsString;
use std::num::{IntErrorKind, ParseIntError};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};
use corndogs_console::escape::escape_control;

use super::help::is_shared;
use super::spellings;

/// Returns an error for a long option with a single hyphen. `-queue=mail` would otherwise parse as `-q ueue=mail`.
pub fn single_hyphen_error(command: &Command, words: &[OsString]) -> Option<clap::Error> {
    // The arguments after `work` include the handler program's own options.
    let is_work = words.get(1).is_some_and(|word| word == "work");
    let names = words
        .iter()
        .skip(1)
        .take_while(|word| !is_work && *word != "--");
    let mut names = names.filter_map(|word| word.to_str()?.strip_prefix('-'));
    let args = all_arguments(command);
    let is_long = |name: &str| args.iter().any(|arg| arg.get_long() == Some(name));
    let typed = names.find(|typed| {
        let name = typed.split('=').next().unwrap_or_default();
        name.len() > 2 && is_long(name)
    })?;
    let text = format!(
        "-{0} is not an option; write --{0}, with two hyphens\n",
        escape_control(typed)
    );
    Some(clap::Error::raw(ErrorKind::UnknownArgument, text))
}

/// Rewrites an integer parse error in plain language. Returns `None` for other errors.
pub fn invalid_number_error(error: &clap::Error) -> Option<clap::Error> {
    let why = error.source()?.downcast_ref::<ParseIntError>()?;
    let (Some(ContextValue::String(option)), Some(ContextValue::String(word))) = (
        error.get(ContextKind::InvalidArg),
        error.get(ContextKind::InvalidValue),
    ) else {
        return None;
    };
    let right = match why.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "the number is too large",
        _ => "must be a whole number",
    };
    let text = format!(
        "invalid value '{}' for '{option}': {right}\n",
        escape_control(word)
    );
    Some(clap::Error::raw(error.kind(), text))
}

/// Rewrites the command into its documented spelling, and moves the options that all client commands share to after the
/// verb, so that users may also put them before the noun or the verb.
pub fn normalize(command: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut rest = VecDeque::from(words);
    let mut normalized: Vec<OsString> = rest.pop_front().into_iter().collect();
    let mut early = take_shared_options(command, &mut rest);
    if let Some(noun) = rest.pop_front() {
        let has_verbs = command.find_subcommand(&noun);
        if has_verbs.is_some_and(Command::has_subcommands) {
            early.extend(take_shared_options(command, &mut rest));
        }
        rest.push_front(noun);
    }
    let mut rest = VecDeque::from(spellings::to_documented(command, rest.make_contiguous()));
    let mut inner = command;
    while let Some(next) = rest.front().and_then(|word| inner.find_subcommand(word)) {
        inner = next;
        normalized.extend(rest.pop_front());
    }
    normalized.into_iter().chain(early).chain(rest).collect()
}

/// Removes the shared options, with their values, from the front of `words`.
fn take_shared_options(command: &Command, words: &mut VecDeque<OsString>) -> Vec<OsString> {
    let mut options = Vec::new();
    while let Some(takes_next) = words.front().and_then(|w| match_shared_option(command, w)) {
        // After `backup`, `-o` would name a file.
        let long = |word: OsString| {
            if word == "-o" {
                "--format".into()
            } else {
                word
            }
        };
        options.extend(words.pop_front().map(long));
        options.extend(takes_next.then(|| words.pop_front()).flatten());
    }
    options
}

/// Returns `None` if `word` is not a shared option, and otherwise whether its value is the next argument.
fn match_shared_option(command: &Command, word: &OsString) -> Option<bool> {
    let word = word.to_str().filter(|word| word.starts_with('-'))?;
    let name = word.split('=').next().unwrap_or(word);
    let is_named = |arg: &&Arg| match name.strip_prefix("--") {
        Some(long) => arg
            .get_long_and_visible_aliases()
            .unwrap_or_default()
            .contains(&long),
        None => name.len() > 1 && arg.get_short() == name.chars().nth(1),
    };
    let shared = all_arguments(command).into_iter();
    let arg = shared.filter(|arg| is_shared(arg)).find(is_named)?;
    let takes_value = matches!(arg.get_action(), ArgAction::Set | ArgAction::Append);
    let has_value = word.contains('=') || (!word.starts_with("--") && word.len() > 2);
    Some(takes_value && !has_value)
}

fn all_arguments(command: &Command) -> Vec<&Arg> {
    let nested = command.get_subcommands().flat_map(all_arguments);
    command.get_arguments().chain(nested).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::build_command;

    #[test]
    fn shared_options_may_come_first() {
        let command = build_command();
        let sort = |line: &str| {
            let words = line.split(' ').map(OsString::from).collect();
            let sorted = normalize(&command, words).into_iter();
            let sorted: Vec<String> = sorted.map(|word| word.into_string().unwrap()).collect();
            sorted.join(" ")
        };
        for (typed, sorted) in [
            (
                "corndogs --format json overview",
                "corndogs overview --format json",
            ),
            (
                "corndogs -a h -p 7 queue pause q",
                "corndogs queue pause -a h -p 7 q",
            ),
            (
                "corndogs -ah --format=json work -- x -a y",
                "corndogs work -ah --format=json -- x -a y",
            ),
            ("corndogs -a h claim", "corndogs task claim -a h"),
            ("corndogs runs -a h get x", "corndogs runs get -a h x"),
            ("corndogs runs -a h night", "corndogs runs list -a h night"),
            ("corndogs -o json backup", "corndogs backup --format json"),
            ("corndogs overview -a h", "corndogs overview -a h"),
            ("corndogs --version", "corndogs --version"),
            ("corndogs -a h", "corndogs -a h"),
        ] {
            assert_eq!(sort(typed), sorted, "{typed}");
        }
    }

    #[test]
    fn what_is_no_number_is_told_in_words() {
        let refusal = |value: &str| {
            let words = ["corndogs", "task", "submit", "--priority", value];
            let error = build_command().try_get_matches_from(words).unwrap_err();
            invalid_number_error(&error).unwrap().to_string()
        };
        for word in ["high", "5.0", ""] {
            assert!(refusal(word).contains("--priority <PRIORITY>': must be a whole number"));
        }
        assert!(refusal("99999999999999999999").contains("too large"));
        let other = build_command().try_get_matches_from(["corndogs", "x"]);
        assert!(invalid_number_error(&other.unwrap_err()).is_none());
    }

    #[test]
    fn long_options_have_two_hyphens() {
        let refusal = |line: &str| {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            single_hyphen_error(&build_command(), &words).map(|error| error.to_string())
        };
        for typed in ["-queue=mail", "-queue mail", "-format json"] {
            let told = refusal(&format!("corndogs overview {typed}")).unwrap();
            assert!(told.contains("write --"), "{told}");
        }
        for right in [
            "-q mail",
            "-qmail",
            "-p5080",
            "-- -queue=mail",
            "--queue mail",
        ] {
            assert_eq!(refusal(&format!("corndogs overview {right}")), None);
        }
    }
}
