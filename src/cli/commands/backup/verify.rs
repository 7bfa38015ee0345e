//! `corndogs verify`: checks the files of a stopped node, or a backup. Needs no server, and changes nothing.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use corndogs_backup::location::{BackupLocation, NewestBackup, cluster_flag_error, local_path};
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use futures::FutureExt;
use serde::Serialize;
use tokio::runtime::Builder;

use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::text_format::format_pairs;
use crate::clock;
use crate::server::data_dir::{DataDirError, read_identity};
use crate::server::{self, CheckedPart, ServerError, VerificationResult};

/// Check a backup or a stopped node's files for corruption
///
/// Reads every file and modifies nothing. If a file is corrupt or cannot be checked, prints a remedy and exits with
/// code 1.
#[derive(Debug, Args)]
pub struct Verify {
    /// Backup to check instead of a data directory: a file or a URL. A directory or prefix selects its newest backup.
    #[arg(value_name = "FILE|DIR|URL", conflicts_with = "data_dir")]
    backup: Option<PathBuf>,
    /// ID or ID prefix of the cluster, if the location contains backups of several clusters.
    #[arg(long, value_name = "ID", requires = "backup")]
    cluster: Option<String>,
    /// Data directory of a stopped node.
    #[arg(long, value_name = "DIR", default_value = "./corndogs-data")]
    data_dir: PathBuf,
    /// Directory for the temporary copy of the checkpoint, or of a backup downloaded from a bucket [default: the
    /// system's temporary directory].
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// Output format.
    #[arg(long, value_enum, default_value_t = OutputFormat::Human)]
    format: OutputFormat,
}

#[derive(Serialize)]
struct VerifyReport {
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<String>,
    ok: bool,
    cluster_id: Option<String>,
    node_id: Option<u64>,
    parts: Vec<PartReport>,
}

#[derive(Serialize)]
struct PartReport {
    part: &'static str,
    path: String,
    ok: bool,
    found: String,
    advice: Option<String>,
    /// The operating system denied access, so the part may well be intact.
    #[serde(skip)]
    is_refused: bool,
}

impl Verify {
    pub fn run(self) -> Result<CommandOutput, CommandError> {
        let scratch = self.scratch.unwrap_or_else(std::env::temp_dir);
        let answer = match &self.backup {
            Some(backup) => {
                let cluster = self.cluster.as_deref();
                let (name, verified) = verify_backup(backup, cluster, &scratch)?;
                VerifyReport {
                    backup: Some(name),
                    ..build_report(verified)
                }
            }
            None => {
                let verified = server::verify(&self.data_dir, &scratch, print_copy_notice);
                VerifyReport {
                    data_dir: Some(self.data_dir.display().to_string()),
                    ..build_report(verified.map_err(to_command_error)?)
                }
            }
        };
        let shown = CommandOutput::new(self.format, &answer, format_report)?;
        let bad = |is_refused: bool, word: &str| {
            let parts = answer.parts.iter();
            let parts = parts.filter(|part| !part.ok && part.is_refused == is_refused);
            let mut parts: Vec<_> = parts.map(|part| part.part).collect();
            parts.dedup();
            (!parts.is_empty()).then(|| format!("{word}: {}", parts.join(", ")))
        };
        let bad: Vec<_> = [bad(false, "damaged"), bad(true, "not checked")]
            .into_iter()
            .flatten()
            .collect();
        Ok(match bad.is_empty() {
            true => shown,
            false => shown.with_failure(&bad.join("; ")),
        })
    }
}

/// Checks a file, or the newest backup of a directory or a bucket. Returns its name, too.
fn verify_backup(
    backup: &Path,
    cluster: Option<&str>,
    scratch: &Path,
) -> Result<(String, VerificationResult), CommandError> {
    let usage = |why: &str| CommandError::Usage(format!("{}: {why}", backup.display()));
    if read_identity(backup).is_ok() {
        return Err(usage(
            "this is a node's data directory, not a backup\nhint: check it with --data-dir",
        ));
    }
    let file = backup.to_str().map_or(Some(backup.to_owned()), local_path);
    if let Some(file) = file.filter(|file| !file.is_dir()) {
        return match file.exists() {
            true if cluster.is_some() => Err(cluster_flag_error(&file.display().to_string())),
            true => Ok((file.display().to_string(), server::verify_backup(&file))),
            false => Err(usage("no such file")),
        };
    }
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CommandError::Failed(error.to_string()))?;
    let place = BackupLocation::open(backup.to_str().unwrap_or_default())?;
    let is_empty = async || {
        Ok::<_, CommandError>(place.list_backups().await?.newest() == NewestBackup::Nothing)
    };
    if backup.is_dir() && runtime.block_on(is_empty().boxed_local())? {
        return Err(usage(
            "this directory contains no backup\nhint: to check a node's data directory, use --data-dir",
        ));
    }
    let found = runtime.block_on(place.find(cluster).boxed_local())?;
    let name = place.object_url(&found.at);
    print_note(&format!("checking {name}"));
    if let Some(file) = place.file_path(&found) {
        return Ok((name, server::verify_backup(&file)));
    }
    let copy = TempFile(scratch.join(format!("corndogs-verify-{}", clock::random_uuid())));
    let fetched = runtime.block_on(place.download(&found, &copy.0).boxed_local());
    fetched.map_err(|error| {
        let copy = copy.0.display();
        CommandError::Failed(format!(
            "{error}\nhint: the backup is downloaded to {copy}; use --scratch to choose \
         another directory"
        ))
    })?;
    let mut verified = server::verify_backup(&copy.0);
    // Show the backup's name instead of the copy's path, because the copy is deleted before the report is printed.
    let path = copy.0.display().to_string();
    for part in &mut verified.parts {
        part.found = part.found.replace(&path, &name);
        part.path = name.clone().into();
    }
    Ok((name, verified))
}

/// A file that is deleted when this is dropped.
struct TempFile(PathBuf);

impl Drop for TempFile {
    fn drop(&mut self) {
        // If the removal fails, the file stays in the temporary directory.
        _ = fs::remove_file(&self.0);
    }
}

fn print_copy_notice(copy: &Path, bytes: u64) {
    print_note(&format!(
        "checking a temporary copy of the checkpoint, which uses {} MiB in {}",
        bytes.div_ceil(1 << 20),
        copy.display()
    ));
}

fn to_command_error(error: ServerError) -> CommandError {
    match error {
        ServerError::Directory(DataDirError::Nothing { .. }) => {
            CommandError::Usage(error.to_string())
        }
        _ => CommandError::Failed(error.to_string()),
    }
}

fn build_report(verified: VerificationResult) -> VerifyReport {
    let identity = verified.identity;
    let part = |part: CheckedPart| PartReport {
        part: part.name,
        path: part.path.display().to_string(),
        ok: part.advice.is_none(),
        found: part.found,
        advice: part.advice,
        is_refused: part.is_refused,
    };
    VerifyReport {
        backup: None,
        data_dir: None,
        ok: verified.parts.iter().all(|part| part.advice.is_none()),
        cluster_id: identity.map(|identity| identity.cluster_id.to_string()),
        node_id: identity.map(|identity| identity.node_id),
        parts: verified.parts.into_iter().map(part).collect(),
    }
}

fn format_report(answer: &VerifyReport) -> String {
    let pairs = answer.parts.iter().map(|part| {
        let text = match &part.advice {
            None => format!("ok: {}", part.found),
            Some(advice) => format!(
                "{}: {}\nwhere: {}\nwhat to do: {advice}",
                if part.is_refused {
                    "NOT CHECKED"
                } else {
                    "DAMAGED"
                },
                part.found,
                part.path
            ),
        };
        (part.part, text)
    });
    format_pairs(&pairs.collect::<Vec<_>>())
}
