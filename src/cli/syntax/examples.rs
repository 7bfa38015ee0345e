//! The examples in the help, the manual pages and the reference.

use std::sync::LazyLock;

/// One command line per line, without the program's name. An example belongs to the command that it runs.
const EXAMPLES: &str = include_str!("examples.txt");
/// How many examples the page of a command with subcommands shows.
const MAX_GROUP_EXAMPLES: usize = 4;

/// Returns the examples of the command at `path`, such as `["task", "submit"]`. A command with subcommands gets the
/// first example of each of its first subcommands.
pub fn examples_of(path: &[&str], has_subcommands: bool) -> Vec<String> {
    // Each start of the binary calls this for every command.
    static LINES: LazyLock<Vec<&str>> = LazyLock::new(|| EXAMPLES.lines().collect());
    let (mut lines, command) = (LINES.clone(), path.join(" "));
    lines.retain(|line| {
        line.starts_with(&command) && line.split(' ').take(path.len()).eq(path.iter().copied())
    });
    if has_subcommands {
        lines.dedup_by_key(|line| line.split(' ').nth(path.len()));
        lines.truncate(MAX_GROUP_EXAMPLES);
    }
    let lines = lines.into_iter();
    lines.map(|line| format!("corndogs {line}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::parse_words;

    /// Splits a line as a shell does, up to the first redirection. The examples use only single quotes.
    fn shell_words(line: &str) -> Vec<String> {
        let line = line
            .split(" < ")
            .next()
            .unwrap()
            .split(" > ")
            .next()
            .unwrap();
        let parts = line.split('\'').enumerate();
        let words = parts.flat_map(|(at, part)| match at % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        words.map(str::to_owned).collect()
    }

    #[test]
    fn every_example_parses() {
        for line in EXAMPLES.lines() {
            let words = shell_words(&format!("corndogs {line}"));
            let error = parse_words(&words.into_iter().map(Into::into).collect::<Vec<_>>()).err();
            assert_eq!(error.map(|error| error.to_string()), None, "{line}");
        }
    }
}
