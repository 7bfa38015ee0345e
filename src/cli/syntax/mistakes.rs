//! Handles command lines that the parser rejects: corrects those whose meaning is certain, and adds tips to the rest.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::examples::examples_of;
use super::suggestions;
use crate::store::rows::Statuses;

/// Read-only commands that take `--queue`, and so may also be given the queue as an argument.
const QUEUE_FILTERS: [&str; 8] = [
    "task list",
    "dead list",
    "dead causes",
    "queue counts",
    "stats queues",
    "stats pipeline",
    "stats history",
    "worker list",
];

/// The equivalents of other job queues' verbs and flags. Each line has the form `COMMAND, COMMAND | WORD WORD | TIP`,
/// and each tip has at least one complete command in backticks.
const TIPS: &str = include_str!("tips.txt");
/// The Jaro similarity from which a flag counts as a misspelling of another. The parser's own threshold is so low that it
/// offers `--format` for `--terminate`.
const MIN_SIMILARITY: f64 = 0.8;

/// Returns a corrected command line, if the rejected argument can mean only one thing.
pub fn correct(error: &clap::Error, root: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    if let [program, noun, verb, rest @ ..] = words
        && noun == "queue"
        && verb == "stats"
        && error.kind() == ErrorKind::MissingRequiredArgument
    {
        return Some([&[program.clone(), "stats".into(), "queues".into()], rest].concat());
    }
    let (ErrorKind::UnknownArgument, Some(ContextValue::String(argument))) =
        (error.kind(), error.get(ContextKind::InvalidArg))
    else {
        return None;
    };
    let (path, _) = resolve(root, words);
    let at = words.iter().rposition(|word| word == argument.as_str())?;
    // After a flag, the word may have been meant as its value, as in `--in-flight false`.
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
    let is_operand = !words[..=at].iter().rev().take(2).any(is_flag);
    let mut words = words.to_vec();
    match path.as_slice() {
        ["queue", _] if ["-q", "--queue"].contains(&argument.as_str()) => _ = words.remove(at),
        ["schedule", "create"] if argument == "--name" => _ = words.remove(at),
        ["worker"] if words.iter().any(|word| word == "--") => words[1] = "work".into(),
        ["dead", "requeue"] if uuid::Uuid::parse_str(argument).is_ok() => {
            words[1] = "task".into();
            words.insert(at, "--only-dead".into());
        }
        _ if QUEUE_FILTERS.contains(&path.join(" ").as_str()) && is_operand => {
            words.insert(at, "--queue".into());
        }
        _ => return None,
    }
    Some(words)
}

/// Adds the tip for the rejected word. Without one, adds examples for a flag, and related or available verbs for a verb.
pub fn add_tips(mut error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    let (path, command) = resolve(root, words);
    let rejected = error
        .get(ContextKind::InvalidSubcommand)
        .or(error.get(ContextKind::InvalidArg));
    let rejected = rejected.map(ToString::to_string).unwrap_or_default();
    let tip = find_tip(&path, &rejected).map(str::to_owned);
    let tip = tip.or_else(|| value_tip(command, &rejected));
    let related = suggestions::for_verb(&path, command, &rejected);
    if let Some(ContextValue::String(flag)) = error.get(ContextKind::SuggestedArg)
        && (tip.is_some()
            || strsim::jaro(flag.trim_matches('-'), rejected.trim_matches('-')) < MIN_SIMILARITY)
    {
        error.remove(ContextKind::SuggestedArg);
        // The usage line includes the suggested flag.
        error.remove(ContextKind::Usage);
    }
    let tips = match (error.kind(), tip) {
        (ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument, Some(tip)) => {
            vec![tip]
        }
        (ErrorKind::InvalidSubcommand, _) if !related.is_empty() => related
            .iter()
            .map(|line| format!("for example: {line}"))
            .collect(),
        _ if path.is_empty() => return error,
        (ErrorKind::InvalidSubcommand, _) => vec![list_verbs(command)],
        (ErrorKind::UnknownArgument | ErrorKind::MissingRequiredArgument, _) => {
            let examples = examples_of(&path, command.has_subcommands()).into_iter();
            examples
                .map(|line| format!("for example: {line}"))
                .collect()
        }
        _ => return error,
    };
    // The parser suggests by spelling alone, and would offer `rm` for `promote`.
    error.remove(ContextKind::SuggestedSubcommand);
    let tips = tips.into_iter().map(Into::into).collect();
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    error
}

fn find_tip(path: &[&str], word: &str) -> Option<&'static str> {
    let path = match path {
        [] => "corndogs".to_owned(),
        path => path.join(" "),
    };
    TIPS.lines().find_map(|line| {
        let (commands, rest) = line.split_once(" | ")?;
        let (words, tip) = rest.split_once(" | ")?;
        let applies = commands.split(", ").any(|command| command == path);
        (applies && words.split(' ').any(|known| known == word)).then_some(tip)
    })
}

/// The tip for a value in the wrong place: a uuid as a verb, or a status as a flag.
fn value_tip(command: &Command, word: &str) -> Option<String> {
    if command.has_subcommands() {
        let uuid = uuid::Uuid::parse_str(word).ok()?;
        return Some(format!("use `corndogs task get {uuid}`"));
    }
    let status = word.strip_prefix("--")?;
    let has_flag = command
        .get_arguments()
        .any(|arg| arg.get_long() == Some("status"));
    let is_status = Statuses::parse(status).is_some_and(|set| set.iter().count() == 1);
    (has_flag && is_status).then(|| format!("use --status {status}"))
}

fn list_verbs(noun: &Command) -> String {
    let verbs = noun.get_subcommands().map(Command::get_name);
    let verbs: Vec<&str> = verbs.filter(|verb| *verb != "help").collect();
    format!("use one of {}", verbs.join(", "))
}

/// Returns the innermost command that `words` name, with its path.
fn resolve<'a>(root: &'a Command, words: &[OsString]) -> (Vec<&'a str>, &'a Command) {
    let (mut path, mut command) = (Vec::new(), root);
    for word in words.iter().skip(1) {
        let Some(inner) = command.find_subcommand(word) else {
            break;
        };
        path.push(inner.get_name());
        command = inner;
    }
    (path, command)
}

#[cfg(test)]
mod tests {
    use super::TIPS;
    use crate::cli::{Command, parse_words};

    const UUID: &str = "01900000-0000-7000-8000-000000000001";

    /// The parsed command with all its flags, or the error.
    fn parse(line: &str) -> String {
        let line = format!("corndogs {}", line.replace("UUID", UUID));
        match parse_words(&line.split(' ').map(Into::into).collect::<Vec<_>>()) {
            Ok(Command::Task(verb)) => format!("{verb:?}"),
            Ok(Command::Queue(verb)) => format!("{verb:?}"),
            Ok(Command::Stats(verb)) => format!("{verb:?}"),
            Ok(_) => panic!("unexpected command: {line}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn common_guesses_mean_the_documented_command() {
        for (guess, documented) in [
            ("queue pause -q mail", "queue pause mail"),
            ("queue stats mail --json", "queue get mail -o json"),
            ("queue flush mail -f", "queue purge mail --yes"),
            ("task list mail", "task list -q mail"),
            ("task list list", "task list -q list"),
            ("queue stats", "stats queues"),
            ("stats mail", "stats queues -q mail"),
            ("task promote UUID", "task run-now UUID"),
            ("task log UUID", "task logs UUID"),
            ("dead retry UUID", "task requeue UUID --only-dead"),
            ("dead delete UUID", "task cancel UUID --state dead"),
            (
                "jobs add --data x --attempts 3 --backoff-delay 5s",
                "task submit --payload x --max-attempts 3 --retry-initial 5s",
            ),
        ] {
            assert_eq!(parse(guess), parse(documented), "{guess}");
            assert!(!parse(guess).starts_with("error"), "{guess}");
        }
    }

    #[test]
    fn every_tip_names_an_equivalent_that_parses() {
        for tip in TIPS.lines() {
            assert!(tip.contains("`corndogs "), "{tip}");
            for line in tip.replace("UUID", UUID).split('`').skip(1).step_by(2) {
                let error = parse_words(&line.split(' ').map(Into::into).collect::<Vec<_>>()).err();
                assert_eq!(error.map(|error| error.to_string()), None, "{line}");
            }
        }
    }

    #[test]
    fn errors_show_what_is_possible() {
        for (line, tip) in [
            ("task frobnicate", "use one of submit, list,"),
            ("pause mail", "corndogs queue pause mail"),
            ("resume mail", "corndogs queue resume mail"),
            ("search 4711", "corndogs task search 4711"),
            ("logs UUID", "corndogs task logs"),
            ("task move UUID", "task update UUID --move-to"),
            ("reschedule UUID", "task update UUID --reschedule"),
            ("task UUID", "corndogs task get 019"),
            ("tasks --failed", "use --status failed"),
            ("overveiw", "'overview'"),
            ("history", "corndogs stats history"),
            ("runs get", "required arguments"),
            ("runs cancel --watch", "unexpected argument '--watch'"),
            ("tasks search", "required arguments"),
            ("task send -q chats --unique-key k", "<TOPIC>"),
            ("task send -q a --payload b", "unexpected argument"),
            ("task run-now UUID --from-step a", "unexpected argument"),
            ("task purge", "corndogs queue purge"),
            (
                "queue set mail --speed 5",
                "for example: corndogs queue set",
            ),
            ("task list --in-flight false", "unexpected argument 'false'"),
            ("task cancel-many mail", "unexpected argument 'mail'"),
            ("dead purge UUID -q mail", "unexpected argument"),
            ("task list a b", "unexpected argument 'a'"),
        ] {
            let error = parse(line);
            assert!(
                error.starts_with("error") && error.contains(tip),
                "{line}: {error}"
            );
        }
    }
}
