//! `corndogs settings`: queues, limits and schedules in one TOML file.
//!
//! `file` parses the file, `plan` compares it with the server's `objects` and tries it on a `replica`, and `writes` makes the changes.

mod effects;
pub mod file;
mod flag_table;
mod keys;
mod objects;
mod patience;
mod plan;
mod replica;
mod report;
mod retention;
mod stage_effects;
mod writes;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;

use self::file::{MAX_FILE_BYTES, SettingsFile};
use self::objects::{Id, Settings};
use self::patience::Patience;
use self::plan::{Action, Plan, Reach};
use crate::cli::connection::client::{ClientFlags, MutationFlags};
use crate::cli::connection::permissions::{Permissions, covers};
use crate::cli::flags::confirmation::{ConfirmationFlag, confirm};
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::config::value::parse_duration;

verbs! {
    /// Export, compare and apply a file of queues, limits and schedules
    ///
    /// The file is TOML, with tables such as `[queue.mail]`, `[queue.docs.stage.review]`, `[limit.calls]` and `[schedule.nightly]`. Their keys are the options of
    /// `queue set`, `limit set` and `schedule set`.
    SettingsCommand {
        Export(ExportSettings),
        Diff(DiffSettings),
        Apply(ApplySettings),
    }
}

/// Print all queue settings, limits and schedules as a settings file
///
/// Schedules that applications have declared are omitted, and listed on stderr.
#[derive(Debug, Args)]
pub struct ExportSettings {
    /// Export only the objects of these queues, for a team's own file. A pattern is a name, or a prefix followed by *.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    only_queues: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

impl ExportSettings {
    async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let permissions = connect(&mut self.client).await?;
        let settings = Settings::fetch(&self.client, &permissions).await?;
        let is_exported = |id: &Id| covers(&self.only_queues, &settings.queues_of(id));
        let text = settings.to_toml(is_exported);
        let omitted: Vec<_> = settings
            .application_schedules()
            .filter(is_exported)
            .map(|id| format!("\n    {id}"))
            .collect();
        if !omitted.is_empty() {
            print_note(&format!(
                "the export omits the schedules that applications have declared:{}",
                omitted.concat()
            ));
        }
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
    #[command(flatten)]
    reach: Reach,
}

impl FileFlags {
    fn read(&self) -> Result<SettingsFile, CommandError> {
        let file = SettingsFile::read(&self.file)?;
        if self.reach.prune && file.ids().next().is_none() {
            return Err(CommandError::Usage(
                "the file has no queue, limit or schedule, so --prune would remove all of them; nothing was done\n\
                 hint: check that the file is complete"
                    .to_owned(),
            ));
        }
        Ok(file)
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
        let file = self.file.read()?;
        let permissions = connect(&mut self.client).await?;
        let mut plan = Plan::new(&self.client, &permissions, &file, &self.file.reach).await?;
        effects::add(&self.client, &mut plan).await?;
        let mut output = self.client.render(&plan, report::format_diff)?;
        output.has_differences = !plan.changes.is_empty();
        Ok(output)
    }
}

/// Change queues, limits and schedules to match a settings file
///
/// Nothing changes unless the whole file is valid. In the objects that the file names, omitted keys return to their defaults. Whatever
/// an operator has paused stays paused, and an omitted retention is kept if the default would delete something.
///
/// If a retention in the file would delete something now, or --prune would remove something, the command requires confirmation or --yes.
#[derive(Debug, Args)]
pub struct ApplySettings {
    #[command(flatten)]
    file: FileFlags,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    /// Confirm what --prune removes, but unlike --yes, no deletion of tasks. This suits unattended deployments.
    #[arg(long, requires = "prune")]
    confirm_prune: bool,
    /// Keep trying for this long while the cluster is unreachable or rejects the token. A mistake or a conflict fails immediately
    /// [default: the environment variable CORNDOGS_SETTINGS_WAIT, else 0].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    client: ClientFlags,
}

impl ApplySettings {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let (file, mut patience) = (self.file.read()?, Patience::new(self.wait)?);
        let client = &mut MutationFlags::from(self.client);
        let reach = &self.file.reach;
        let plan = await_plan(&mut client.client, &file, reach, &mut patience).await?;
        require_confirmation(&plan, &self.confirmation, self.confirm_prune)?;
        let mut sent = writes::send_all(client, &plan.writes).await;
        while let Err(error) = sent {
            patience.endure(error).await?;
            let rest = await_plan(&mut client.client, &file, reach, &mut patience).await?;
            sent = writes::send_all(client, &rest.writes).await;
        }
        client.render(&plan, report::format_applied)
    }
}

fn require_confirmation(
    plan: &Plan,
    confirmation: &ConfirmationFlag,
    confirms_prune: bool,
) -> Result<(), CommandError> {
    let (what, remedy) = if confirmation.yes {
        return Ok(());
    } else if plan.changes.iter().any(|change| change.deletes_tasks) {
        (
            "deleting tasks or payloads",
            "--yes, or in the Helm chart, set applySettings.confirmDeletion",
        )
    } else if plan.count(Action::Remove) > 0 && !confirms_prune {
        ("--prune", "--confirm-prune or --yes")
    } else {
        return Ok(());
    };
    let diff = report::format_diff(plan);
    match confirmation.should_ask() {
        true => confirm(&format!("{diff}Continue?")),
        false => Err(CommandError::Usage(format!(
            "{what} requires confirmation; nothing was done\n{diff}hint: to make these changes, add {remedy}"
        ))),
    }
}

async fn await_plan(
    client: &mut ClientFlags,
    file: &SettingsFile,
    reach: &Reach,
    patience: &mut Patience,
) -> Result<Plan, CommandError> {
    loop {
        let plan = async {
            let permissions = connect(client).await?;
            let mut plan = Plan::new(client, &permissions, file, reach).await?;
            plan.authorize(&permissions)?;
            effects::add(client, &mut plan).await?;
            Ok(plan)
        };
        match plan.await {
            Ok(plan) => return Ok(plan),
            Err(error) => patience.endure(error).await?,
        }
    }
}
