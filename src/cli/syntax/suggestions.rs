//! Finds the commands that an unknown verb may refer to, by meaning instead of by spelling.

use clap::Command;

use super::examples::examples_of;
use super::spellings;

const MAX_SUGGESTIONS: usize = 3;
/// Shorter words in a summary are mostly articles and prepositions.
const MIN_KEYWORD_LENGTH: usize = 4;

/// Returns an example of each command below `parent` that has `word` as a name. Without such a command, it searches the
/// summaries.
pub fn for_verb(path: &[&str], parent: &Command, word: &str) -> Vec<String> {
    let is_named = |path: &[&str], command: &Command| {
        let mut names = command.get_all_aliases().chain([command.get_name()]);
        names.any(|name| name == word) || spellings::is_shortcut_verb(word, path)
    };
    let mentions = |command: &Command| {
        let summary = command.get_about().map(ToString::to_string);
        let summary = summary.unwrap_or_default().to_lowercase();
        word.len() >= MIN_KEYWORD_LENGTH && summary.split([' ', ',']).any(|one| one == word)
    };
    let mut found = leaves(path, parent);
    match found.iter().any(|(path, one)| is_named(path, one)) {
        true => found.retain(|(path, one)| is_named(path, one)),
        false => found.retain(|(_, one)| mentions(one)),
    }
    let best_example = |(path, _): &(Vec<&str>, _)| {
        let examples = examples_of(path, false).into_iter();
        examples.min_by_key(|line| !line.contains(word))
    };
    let examples = found.iter().filter_map(best_example);
    examples.take(MAX_SUGGESTIONS).collect()
}

/// The commands without subcommands, each with its path.
fn leaves<'a>(path: &[&'a str], command: &'a Command) -> Vec<(Vec<&'a str>, &'a Command)> {
    if !command.has_subcommands() {
        return vec![(path.to_vec(), command)];
    }
    let inner = command.get_subcommands();
    inner
        .flat_map(|one| leaves(&[path, &[one.get_name()]].concat(), one))
        .collect()
}
