//! Rewrites alternative spellings of a command into its documented one, before the arguments are parsed.
//!
//! A rewritten command is the same command, so its flags, output and exit codes cannot diverge. It also stays out of
//! the help, the manual pages and shell completions.

use std::ffi::OsString;

use clap::Command;

/// What users of other job queues type. The first match wins.
const SHORTCUTS: &[(&str, &str)] = &[
    // The commands of the original Corndogs.
    ("submit-task", "task submit"),
    ("timeout", "task sweep-timeouts"),
    // The stored error of a canceled run's tasks names this command.
    ("cancel-run", "runs cancel --yes"),
    ("serve", "run"),
    ("server", "run"),
    ("start", "run"),
    ("worker run", "work"),
    ("worker start", "work"),
    ("submit", "task submit"),
    ("enqueue", "task submit"),
    ("claim", "task claim"),
    ("complete", "task complete"),
    ("cancel", "task cancel"),
    ("retry", "task retry"),
    ("task log", "task logs"),
    ("list", "task list"),
    ("ls", "task list"),
    ("purge", "queue purge"),
    ("status", "overview"),
    ("info", "overview"),
    ("incidents", "overview"),
    ("result", "task get"),
    ("revoke", "task cancel"),
    ("worker status", "worker list"),
    ("worker active", "task list --in-flight"),
    ("queue retry", "dead requeue --queue"),
    ("task wait", "task get --wait=36500d"),
    ("task retry-all", "task requeue --all"),
    ("dead retry-all", "dead requeue"),
    ("task count", "task list --count"),
    ("task counts", "queue counts --by-state"),
    ("dead get", "task get"),
    ("dead show", "task get"),
    ("dead delete", "task cancel --state dead"),
    ("dead remove", "task cancel --state dead"),
    ("dead rm", "task cancel --state dead"),
    ("dead count", "dead causes"),
    ("cluster health", "cluster status"),
    ("cluster info", "cluster status"),
    ("health", "cluster status"),
    ("ping", "cluster status"),
    ("backup create", "backup"),
    ("backup restore", "restore"),
    ("backup verify", "verify"),
    ("audit list", "audit"),
    ("functions", "stats functions"),
    ("job", "task"),
    ("dlq", "dead"),
    ("cron", "schedule"),
    ("version", "--version"),
];

/// Nouns that may be used without a verb, each with the documented noun and the implied verb.
const IMPLIED_VERBS: [(&str, &str, &str); 9] = [
    ("runs", "runs", "list"),
    ("workers", "worker", "stats"),
    ("stats", "stats", "queues"),
    ("tasks", "task", "list"),
    ("jobs", "task", "list"),
    ("queues", "queue", "list"),
    ("limits", "limit", "list"),
    ("schedules", "schedule", "list"),
    ("failed", "dead", "list"),
];

/// Returns `words`, which exclude the program's name and leading shared options, in the documented spelling.
pub fn to_documented(command: &Command, words: &[OsString]) -> Vec<OsString> {
    if let [first, topic @ ..] = words
        && first == "help"
    {
        let topic = expand(topic).unwrap_or_else(|| topic.to_vec());
        let topic = topic.into_iter().take_while(|word| !is_flag(word));
        return [first.clone()].into_iter().chain(topic).collect();
    }
    let rewritten = expand(words).or_else(|| add_implied_verb(command, words));
    let rewritten = rewritten.unwrap_or_else(|| words.to_vec());
    // The noun's synonym may be followed by a shortcut, as in `dlq show`.
    let rewritten = expand(&rewritten).unwrap_or(rewritten);
    to_bulk(command, &rewritten).unwrap_or(rewritten)
}

/// Rewrites a verb for one task into its `-many` verb. Only an explicit flag does that, and the `-many` verbs reject a
/// UUID as their argument, so an unset variable cannot turn a working command for one task into a bulk operation.
fn to_bulk(command: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let [noun, typed, rest @ ..] = words else {
        return None;
    };
    let has = |flag| has_flag(rest, flag);
    let task = command.find_subcommand(noun).filter(|_| noun == "task")?;
    let bulk = match task.find_subcommand(typed)?.get_name() {
        "submit" if has("--file") => "task submit-many",
        "requeue" if typed == "retry" && !has("--all") => "task requeue --as-retry",
        _ if !has("--all") => return None,
        "run-now" if has("--delayed") => "task requeue-many",
        "run-now" if typed == "promote" => "task requeue-many --delayed",
        "run-now" => "task requeue-many --run-now",
        "requeue" => "task requeue-many",
        "cancel" => "task cancel-many",
        "update" => "task update-many",
        _ => return None,
    };
    Some([&split(bulk), rest].concat())
}

/// Whether `NOUN verb` is a shortcut for the command at `path`.
pub fn is_shortcut_verb(verb: &str, path: &[&str]) -> bool {
    SHORTCUTS.iter().any(|(typed, documented)| {
        let names = documented
            .split(' ')
            .take_while(|word| !word.starts_with('-'));
        typed.split(' ').nth(1) == Some(verb) && names.eq(path.iter().copied())
    })
}

fn expand(words: &[OsString]) -> Option<Vec<OsString>> {
    SHORTCUTS.iter().find_map(|(typed, documented)| {
        let rest = words.strip_prefix(split(typed).as_slice())?;
        Some([&split(documented), rest].concat())
    })
}

fn add_implied_verb(command: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let (first, rest) = words.split_first()?;
    let (_, noun, verb) = IMPLIED_VERBS.iter().find(|(typed, ..)| first == typed)?;
    let verbs = command.find_subcommand(noun)?;
    let is_explicit = rest.first().is_some_and(|next| {
        verbs.find_subcommand(next).is_some() || ["-h", "--help", "help"].iter().any(|h| next == h)
    });
    let verb = match *noun {
        "stats" if has_flag(rest, "--functions") => "functions",
        "stats" if has_flag(rest, "--function") => "history",
        _ => verb,
    };
    let head = [*noun].into_iter().chain((!is_explicit).then_some(verb));
    Some(head.map(OsString::from).chain(rest.to_vec()).collect())
}

fn has_flag(words: &[OsString], flag: &str) -> bool {
    words
        .iter()
        .any(|word| word.to_string_lossy().split('=').next() == Some(flag))
}

fn split(words: &str) -> Vec<OsString> {
    words.split(' ').map(OsString::from).collect()
}

fn is_flag(word: &OsString) -> bool {
    word.as_encoded_bytes().starts_with(b"-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::build_command;

    #[test]
    fn every_spelling_leads_to_a_command_and_hides_none() {
        let command = build_command();
        for (typed, documented) in SHORTCUTS {
            let find = |words: &str| {
                let mut names = words.split(' ').take_while(|word| !word.starts_with('-'));
                names.try_fold(&command, |parent, name| parent.find_subcommand(name))
            };
            assert!(find(documented).is_some(), "{documented}");
            assert!(find(typed).is_none(), "{typed}");
        }
    }

    #[test]
    fn only_the_leading_words_are_rewritten() {
        let command = build_command();
        for (typed, documented) in [
            ("submit-task -q timeout", "task submit -q timeout"),
            ("cancel-run --undo a", "runs cancel --yes --undo a"),
            ("help cancel-run", "help runs cancel"),
            ("help runs", "help runs"),
            ("runs", "runs list"),
            ("runs night --watch", "runs list night --watch"),
            ("runs -- get", "runs list -- get"),
            ("runs show night", "runs show night"),
            ("runs --help", "runs --help"),
            ("workers -q mail", "worker stats -q mail"),
            ("queues pause mail", "queue pause mail"),
            ("worker start -q mail -- cat", "work -q mail -- cat"),
            ("work -- submit-task", "work -- submit-task"),
            ("dlq rm u", "task cancel --state dead u"),
            ("job rm -q a --all", "task cancel-many -q a --all"),
            ("task cancel -q a", "task cancel -q a"),
            ("task promote --all", "task requeue-many --delayed --all"),
            ("queue", "queue"),
        ] {
            assert_eq!(to_documented(&command, &split(typed)), split(documented));
        }
    }
}
