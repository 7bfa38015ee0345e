//! Runs each script again at the newest cluster version.
//!
//! If a command then prints something else, `testdata/newest/SCRIPT.diff` has the lines that differ. Such a file begins
//! with comments that name the responsible version gates. `UPDATE_GOLDENFILES=1` rewrites the rest, or deletes the file.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use goldenscript::{Command, Context, Runner};

use super::{Result, SCRIPTS, Script, TESTDATA};
use crate::proto::durable::{RaiseVersion, command::Kind};
use crate::store::{View, reserved};
use crate::version;

/// Records a run of a script, which it can raise to the newest version.
#[derive(Default)]
struct Recorder {
    script: Script,
    /// The index of the first command that runs at the newest version.
    newest_from: Option<usize>,
    commands: Vec<(Command, String)>,
}

impl Runner for Recorder {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String> {
        if self.newest_from == Some(self.commands.len()) {
            let raise = RaiseVersion {
                version: version::NEWEST,
                ..RaiseVersion::default()
            };
            self.script.propose(Kind::RaiseVersion(raise), None)?;
            assert!(self.script.store.header().version >= version::NEWEST);
        }
        let result = self.script.run(command, context);
        let output = match &result {
            // The version's number would change the differences with each release.
            _ if context.silent || is_upgrade(command) => String::new(),
            Ok(output) => output.replace(reserved::SEPARATOR, "\\x1f"),
            Err(error) => format!("Error: {error}"),
        };
        self.commands.push((command.clone(), output));
        result
    }

    fn end_script(&mut self) -> Result<()> {
        self.script.end_script()
    }
}

fn is_upgrade(command: &Command) -> bool {
    command.name == "raise_version"
}

/// Checks a script's own output, and its differences at the newest version.
pub fn check(name: &str) -> Result<()> {
    let path = Path::new(TESTDATA).join(name);
    let mut original = Recorder::default();
    goldenscript::run(&mut original, &path)?;
    let source = fs::read_to_string(path)?;

    // The rest of a script may depend on what an old version did before an upgrade, such as rejecting a command.
    let last_upgrade = original.commands.iter().rposition(|(it, _)| is_upgrade(it));
    let starts = [
        ("the start", Some(0)),
        ("the last upgrade", last_upgrade.filter(|index| *index > 0)),
    ];
    let mut differences = String::new();
    for (start, newest_from) in starts.into_iter().filter(|(_, index)| index.is_some()) {
        let mut newest = Recorder {
            newest_from,
            ..Recorder::default()
        };
        let title = format!("The newest version from {start}");
        goldenscript::generate(&mut newest, &source)
            .map_err(|error| format!("{title}: {error}"))?;
        let changes = print_changes(&original, &newest)?;
        if !changes.is_empty() {
            write!(differences, "\n=== {title}\n{changes}")?;
        }
    }
    assert_expected(name, &differences)
}

fn print_changes(original: &Recorder, newest: &Recorder) -> Result<String> {
    let mut changes = String::new();
    let pairs = original.commands.iter().zip(&newest.commands);
    for (number, ((command, old), (_, new))) in (1..).zip(pairs) {
        if old == new {
            continue;
        }
        writeln!(changes, "@@ command {number}: {command}")?;
        let (mut old, mut new) = (old.lines(), new.lines());
        loop {
            match (old.next(), new.next()) {
                (None, None) => break,
                (old, new) if old == new => {}
                (old, new) => {
                    changes.extend(old.map(|line| format!("-{line}\n")));
                    changes.extend(new.map(|line| format!("+{line}\n")));
                }
            }
        }
    }
    Ok(changes)
}

fn assert_expected(name: &str, differences: &str) -> Result<()> {
    let path = format!("{TESTDATA}/newest/{name}.diff");
    let stored = fs::read_to_string(&path).ok();
    let lines = stored.iter().flat_map(|text| text.split_inclusive('\n'));
    let comments: String = lines.take_while(|line| line.starts_with('#')).collect();
    let actual = (!differences.is_empty()).then(|| format!("{comments}{differences}"));
    if actual != stored {
        assert!(
            std::env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1"),
            "{path} is out of date; run with UPDATE_GOLDENFILES=1, and review the change. Differences: {}",
            actual.as_ref().map_or("none", |_| differences)
        );
        match &actual {
            Some(text) => fs::write(&path, text)?,
            None => fs::remove_file(&path)?,
        }
    }
    assert!(
        actual.is_none() || !comments.is_empty(),
        "{path} must begin with a `#` comment that names the version gates behind its differences"
    );
    Ok(())
}

#[test]
fn every_file_in_testdata_belongs_to_a_test() {
    let root = Path::new(TESTDATA);
    let newest = root.join("newest");
    let entries = [root, &newest]
        .into_iter()
        .flat_map(|directory| fs::read_dir(directory).unwrap());
    let mut unused: BTreeSet<_> = entries.map(|entry| entry.unwrap().path()).collect();
    unused.remove(&newest);
    for name in SCRIPTS {
        unused.remove(&root.join(name));
        unused.remove(&newest.join(format!("{name}.diff")));
    }
    assert!(
        unused.is_empty(),
        "no test uses {unused:?}; add the script to `scripts!`, or delete the file"
    );
}
