//! `corndogs settings`: queues, limits and schedules in one TOML file.
//!
//! `file` parses the file, `plan` compares it with the server's `objects` and tries it on a `replica`, and `writes` makes the changes.

mod effects;
pub mod file;
mod flag_table;
mod keys;
mod objects;
mod permissions;
mod plan;
mod replica;
mod report;
mod writes;

use std::path::PathBuf;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;

use self::file::{MAX_FILE_BYTES, SettingsFile};
use self::objects::Settings;
use self::permissions::Permissions;
use self::plan::{Action, Plan};
use crate::cli::connection::client::{ClientFlags, MutationFlags};
use crate::cli::flags::confirmation::{ConfirmationFlag, confirm};
use crate::cli::output::command_result::{CommandOutput, OutputFormat};

verbs! {
    /// Export, compare and apply a file of queues, limits and schedules
    ///
    /// The file is TOML, with tables such as `[queue.mail]`, `[limit.calls]` and `[schedule.nightly]`. Their keys are the options of
    /// `queue set`, `limit set` and `schedule set`.
    SettingsCommand {
        Export(ExportSettings),
        Diff(DiffSettings),
        Apply(ApplySettings),
    }
}

/// Print all queue settings, limits and schedules as a settings file
///
/// Schedules that an application declares in its code are omitted.
#[derive(Debug, Args)]
pub struct ExportSettings {
    #[command(flatten)]
    client: ClientFlags,
}

impl ExportSettings {
    async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let permissions = connect(&mut self.client).await?;
        let text = Settings::fetch(&self.client, &permissions).await?.to_toml();
        if !permissions.reads_everything() {
            print_note("the export is incomplete, because you lack the role read on some queues");
        }
        if text.len() > MAX_FILE_BYTES {
            print_note(
                "the export exceeds the size limit of a settings file; split it to apply it",
            );
        }
        match self.client.format {
            OutputFormat::Human => self.client.render(&text, String::clone),
            OutputFormat::Json => {
                let tables = text.parse::<toml::Table>();
                let tables = tables.map_err(|error| CommandError::Failed(error.to_string()))?;
                self.client.render(&tables, |_| String::new())
            }
        }
    }
}

#[derive(Debug, Args)]
struct FileFlags {
    /// The settings file; - reads stdin.
    file: PathBuf,
    /// Also remove the limits, schedules and queue settings that the file does not name. Applications' own schedules, pauses of queues,
    /// and tasks are kept.
    #[arg(long)]
    prune: bool,
}

impl FileFlags {
    async fn plan(&self, client: &mut ClientFlags) -> Result<(Plan, Permissions), CommandError> {
        let file = SettingsFile::read(&self.file)?;
        if self.prune && file.ids().next().is_none() {
            return Err(CommandError::Usage(
                "the file has no queue, limit or schedule, so --prune would remove all of them; nothing was done\n\
                 hint: check that the file is complete"
                    .to_owned(),
            ));
        }
        let permissions = connect(client).await?;
        let plan = Plan::new(client, &permissions, &file, self.prune).await?;
        Ok((plan, permissions))
    }
}

/// The first call reports a wrong address or token as other commands do. The later ones outlast an election.
async fn connect(client: &mut ClientFlags) -> Result<Permissions, CommandError> {
    let permissions = Permissions::fetch(client).await?;
    client.prepare_for_many_calls();
    Ok(permissions)
}

/// Show what applying a settings file would change
///
/// Validates the whole file, and shows the effect of each change on the current tasks. The exit code is 0 if nothing would
/// change, 3 if something would, and 1 or 2 after an error.
#[derive(Debug, Args)]
pub struct DiffSettings {
    #[command(flatten)]
    file: FileFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl DiffSettings {
    async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let (mut plan, _) = self.file.plan(&mut self.client).await?;
        effects::add(&self.client, &mut plan, |_| true).await?;
        let mut output = self.client.render(&plan, report::format_diff)?;
        output.has_differences = !plan.changes.is_empty();
        Ok(output)
    }
}

/// Change queues, limits and schedules to match a settings file
///
/// Nothing changes unless the whole file is valid. In the objects that the file names, omitted keys return to their defaults. Whatever
/// is paused stays paused. If --prune would remove something, it requires confirmation or --yes.
#[derive(Debug, Args)]
pub struct ApplySettings {
    #[command(flatten)]
    file: FileFlags,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl ApplySettings {
    async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let (mut plan, permissions) = self.file.plan(&mut self.client).await?;
        plan.authorize(&permissions)?;
        let asks = self.confirmation.should_ask();
        let removes = plan.count(Action::Remove) > 0;
        let shows_diff = asks || (removes && !self.confirmation.yes);
        effects::add(&self.client, &mut plan, |change| {
            shows_diff || change.action == Action::Remove
        })
        .await?;
        let deletes_tasks = plan.changes.iter().any(|change| change.deletes_tasks);
        if asks && (removes || deletes_tasks) {
            confirm(&format!("{}Continue?", report::format_diff(&plan)))?;
        } else if removes && !self.confirmation.yes {
            return Err(CommandError::Usage(format!(
                "--prune requires confirmation; nothing was done\n{}hint: to make these changes, add --yes",
                report::format_diff(&plan)
            )));
        }
        let client = MutationFlags::from(self.client);
        writes::send_all(&client, &plan.writes, plan.cluster_version).await?;
        client.render(&plan, report::format_applied)
    }
}
