//! `corndogs access`: commands for the access file, which configures authentication and authorization.

pub mod secret_file;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use corndogs_console::CommandError;

use crate::access::files::{MissingFiles, load_rules};
use crate::access::token;
use crate::cli::output::command_result::CommandOutput;
use crate::reload::{NamedFile, read_text};
use crate::tls;

/// Create tokens and validate the access file
///
/// The access file configures authentication and authorization. The server reads it with `run --access`.
#[derive(Debug, Subcommand)]
pub enum AccessCommand {
    Init(InitAccess),
    Token(NewToken),
    Check(CheckAccessFile),
}

/// Generate the secrets and access file for a new cluster
///
/// Writes four files to a new directory. Pass cluster-secret to the nodes with --cluster-secret, and access.toml with
/// --access. Clients pass operator-token or worker-token with --token-file.
#[derive(Debug, Args)]
pub struct InitAccess {
    /// Directory to create, readable only by its owner.
    dir: PathBuf,
}

/// Generate a token in a file and print its hash
///
/// Add the hash to the server's access file. Give the token file to the client, which passes it with --token-file.
#[derive(Debug, Args)]
pub struct NewToken {
    /// File to create, readable only by its owner.
    file: PathBuf,
}

/// Validate an access file
#[derive(Debug, Args)]
pub struct CheckAccessFile {
    /// Access file to validate.
    file: PathBuf,
}

impl AccessCommand {
    pub fn run(&self) -> Result<CommandOutput, CommandError> {
        match self {
            Self::Init(init) => init.run(),
            Self::Token(token) => token.run(),
            Self::Check(check) => check.run(),
        }
    }
}

/// The callers and their roles in the access file of a new cluster.
const INITIAL_CALLERS: [(&str, &str); 2] = [
    ("operator", r#""admin""#),
    ("worker", r#""submit", "work""#),
];

impl InitAccess {
    fn run(&self) -> Result<CommandOutput, CommandError> {
        let made = DirBuilder::new().mode(0o700).create(&self.dir);
        made.map_err(|error| file_error(&self.dir, &error))?;
        secret_file::write(&self.dir.join("cluster-secret"), &tls::secret::generate())?;
        let mut rules = Vec::new();
        for (name, roles) in INITIAL_CALLERS {
            let token = token::generate();
            secret_file::write(&self.dir.join(format!("{name}-token")), &token)?;
            let hash = token::hash(&token);
            rules.push(format!(
                "[[caller]]\nname = {name:?}\ntokens = [{hash:?}]\nmay = [{{ roles = [{roles}], queues = [\"*\"] }}]\n"
            ));
        }
        secret_file::write(&self.dir.join("access.toml"), rules.join("\n").trim_end())?;
        let dir = self.dir.display();
        Ok(text_output(format!(
            "{dir}: give cluster-secret and access.toml to all nodes, operator-token to operators, worker-token to workers\n"
        )))
    }
}

impl NewToken {
    fn run(&self) -> Result<CommandOutput, CommandError> {
        let token = token::generate();
        secret_file::write(&self.file, &token)?;
        Ok(text_output(format!("{}\n", token::hash(&token))))
    }
}

impl CheckAccessFile {
    fn run(&self) -> Result<CommandOutput, CommandError> {
        let text = read_text(&self.file).map_err(|error| file_error(&self.file, &error))?;
        let named = NamedFile {
            origin: "FILE".to_owned(),
            path: self.file.clone(),
        };
        let read = load_rules(&named, text.as_bytes(), MissingFiles::Reject);
        let read = read.map_err(|reason| file_error(&self.file, &reason))?;
        let problems = [read.doubts, read.ignored].concat();
        if !problems.is_empty() {
            return Err(file_error(&self.file, &problems.join("\n")));
        }
        Ok(text_output("the access file is valid\n".to_owned()))
    }
}

fn file_error(file: &std::path::Path, reason: &dyn std::fmt::Display) -> CommandError {
    CommandError::Failed(format!("{}: {reason}", file.display()))
}

fn text_output(text: String) -> CommandOutput {
    CommandOutput::from_text(text)
}
