//! Checks that released cluster versions still do what they did, since old logs are replayed with them.
//!
//! `replay.txt` has the commands of the golden scripts of these versions. `== NAME VERSION` begins a script, which runs
//! at that version and at each later released one. Every other line is a block of commands, preceded by one digest
//! for each version. A digest covers the block's outcomes and the state after it.
//!
//! **Nothing rewrites the digests.** If one differs, the change needs a version gate. To see the expected outcomes, run
//! this test with `--nocapture` on a commit where it passes.

use std::fmt::Write as _;

use goldenscript::{Command, Context, Runner};
use xxhash_rust::xxh3::xxh3_64;

use super::{Result, Script};
use crate::store::View;
use crate::version;

const LAST_RELEASED: u32 = 10;
const _: () = assert!(
    version::NEWEST <= LAST_RELEASED + 1,
    "before adding a version, add the previous one's scripts and digests to replay.txt"
);

const PATH: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/src/queue/tests/script/replay.txt"
);

/// A script that runs at one version.
struct Replay {
    version: u32,
    script: Script,
    outcomes: String,
}

impl Runner for Replay {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String> {
        for line in self.script.run(command, context)?.lines() {
            // Error messages may be reworded. The state hash covers those that are stored.
            let is_rejection = line.starts_with("refused: ");
            let outcome = if is_rejection { "refused" } else { line };
            writeln!(self.outcomes, "    {outcome}")?;
        }
        Ok(String::new())
    }
}

impl Replay {
    /// Runs a block, and returns its outcomes and a summary of the state after it.
    fn run_block(&mut self, commands: &str) -> Result<String> {
        goldenscript::generate(self, &format!("{}\n---\n", commands.replace("; ", "\n")))?;
        let header = self.script.store.header();
        Ok(format!(
            "{}    hash={:016x} next_seq={} {:?}",
            std::mem::take(&mut self.outcomes),
            header.state_hash,
            header.next_seq,
            header.totals
        ))
    }
}

/// Replays a script at each version, and describes the first block that differs.
fn find_difference(script: &str) -> Result<Option<String>> {
    let mut lines = script.lines();
    let title = lines.next().unwrap_or_default();
    let (name, first_version) = title.split_once(' ').ok_or("no version")?;
    let mut replays = Vec::new();
    for version in first_version.parse()?..=LAST_RELEASED {
        replays.push(Replay {
            version,
            script: Script::at_version(version)?,
            outcomes: String::new(),
        });
    }
    let mut difference = None;
    for line in lines {
        let (digests, commands) = line.split_once(" | ").ok_or("no commands")?;
        let mut digests = digests.split(' ');
        for replay in &mut replays {
            let title = format!("{name} at version {}: {commands}", replay.version);
            let output = replay
                .run_block(commands)
                .map_err(|error| format!("{title}: {error}"))?;
            let digest = format!("{:04x}", xxh3_64(output.as_bytes()) >> 48);
            let report = format!("{title}\n{output}\n    digest={digest}");
            println!("{report}");
            if digests.next() != Some(&digest) {
                difference.get_or_insert(report);
            }
        }
    }
    for replay in &mut replays {
        replay.script.end_script()?;
    }
    Ok(difference)
}

#[test]
fn released_versions_keep_their_outcomes_and_state() {
    let text = std::fs::read_to_string(PATH).unwrap();
    let scripts = text.strip_prefix("== ").unwrap().split("\n== ");
    let differences = Vec::from_iter(scripts.filter_map(|it| find_difference(it).unwrap()));
    assert!(
        differences.is_empty(),
        "these blocks no longer have their digests in {PATH}:\n{}",
        differences.join("\n")
    );
}
