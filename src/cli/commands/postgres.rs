//! `corndogs relay` and `corndogs import`: their flags and output. The crate `corndogs-postgres` does the work.

use std::net::SocketAddr;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_postgres::import::{self, ImportCounts, MAX_REJECTED, STAGING_STATE};
use corndogs_postgres::settings::{DatabaseConfig, EXAMPLE_URL};
use corndogs_postgres::{ServerConnection, relay};

use crate::cli::connection::client::{ClientFlags, ServiceClient, TaskService};
use crate::cli::flags::json_input::from_json_at;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::format_pairs;
use crate::config::value::parse_socket_addr;

const POSTGRES_ENV_VAR: &str = "CORNDOGS_POSTGRES";

/// Submit tasks from a transactional outbox in PostgreSQL
///
/// An application inserts a row into the table corndogs_outbox in its own transaction, such as (gen_random_uuid(),
/// '{"queue": "mail", "payload": {"order": 7}}'). After the commit, the relay submits the task and deletes the row.
/// Each row produces exactly one task, even after a crash. If a row is not a valid task, the reason is stored in its
/// column `refused`.
///
/// The relay polls every second, and immediately after `NOTIFY corndogs_outbox`. Several relays can run concurrently.
#[derive(Args)]
pub struct Relay {
    #[command(flatten)]
    database: DatabaseFlag,
    /// Create the outbox table and its indexes, then exit. If no database is given, print the SQL instead.
    #[arg(long)]
    create_table: bool,
    /// Address on which to serve /metrics and /livez [default: disabled].
    #[arg(long, value_name = "IP:PORT", value_parser = parse_socket_addr, conflicts_with = "create_table")]
    http_listen: Option<SocketAddr>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Relay {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        if self.create_table {
            return self.create_outbox().await;
        }
        let (database, server) = (self.database.require()?, connect_lazily(&self.client)?);
        let (submitted, rejected) =
            relay::run(database, server, self.http_listen, from_json_at).await?;
        let summary = format!("stopped: {submitted} submitted, {rejected} rejected");
        Ok(CommandOutput::from_text(String::new()).with_note(&summary))
    }

    async fn create_outbox(&self) -> Result<CommandOutput, CommandError> {
        let Some(database) = self.database.resolve()? else {
            return Ok(CommandOutput::from_text(relay::outbox_sql()));
        };
        let table = relay::create_outbox(&database, self.client.deadline).await?;
        let summary = format!(
            "{} has the table {}",
            database.display_name(),
            escape_control(&table)
        );
        Ok(CommandOutput::from_text(String::new()).with_note(&summary))
    }
}

/// Import live tasks from the original Corndogs on PostgreSQL
///
/// Tasks keep their UUIDs and their order. Each row is deleted once its task has been submitted; rows that a worker has
/// claimed stay until they are released. The import finishes when the table is empty, and can be interrupted and
/// restarted at any time. Migrate the submitters first, then the workers.
#[derive(Args)]
pub struct Import {
    #[command(flatten)]
    database: DatabaseFlag,
    /// State in which tasks are waiting rather than claimed by a worker. Required only if its auto_target_state is not
    /// STATE-working. May be repeated.
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',')]
    states: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Import {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let (database, server) = (self.database.require()?, connect_lazily(&self.client)?);
        let counts = import::run(database, server, self.states).await?;
        let human = |counts: &ImportCounts| {
            format_pairs(&[
                ("imported", counts.imported.to_string()),
                ("refused", counts.refused.to_string()),
            ])
        };
        let answer = self.client.render(&counts, human)?;
        Ok(match (counts.is_complete, counts.refused) {
            (false, _) => answer.with_failure(&format!(
                "the import was interrupted and may have left rows in the state {STAGING_STATE}, which old workers \
                 do not claim; run it again"
            )),
            (true, 0) => answer,
            (true, MAX_REJECTED..) => {
                answer.with_failure("too many rows were rejected; fix the cause and run the import again")
            }
            (true, _) => answer.with_failure("the rejected rows remain in the table, unchanged"),
        })
    }
}

fn connect_lazily(client: &ClientFlags) -> Result<ServerConnection, CommandError> {
    let (dialer, addresses) = (client.dialer()?, client.addresses()?);
    let mut nodes = Vec::new();
    for address in &addresses {
        nodes.push(TaskService::from_channel(dialer.connect_lazily(address)?));
    }
    Ok(ServerConnection {
        nodes,
        token: dialer.token,
        target: addresses.join(","),
        deadline: client.deadline,
    })
}

#[derive(Args)]
struct DatabaseFlag {
    /// Database to connect to: postgresql://USER:PASSWORD@HOST:5432/DATABASE, or a connection string as for `psql`
    /// [default: the environment variable CORNDOGS_POSTGRES].
    #[arg(long, value_name = "URL")]
    postgres: Option<String>,
}

impl DatabaseFlag {
    /// Returns the database configuration, if a database is specified.
    fn resolve(&self) -> Result<Option<DatabaseConfig>, CommandError> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (origin, text) = match (&self.postgres, variable(POSTGRES_ENV_VAR)) {
            (Some(text), _) => ("--postgres", text.clone()),
            (None, Some(text)) => ("environment variable CORNDOGS_POSTGRES", text),
            (None, None) => return Ok(None),
        };
        let database = DatabaseConfig::parse(&text, variable);
        let wrong = |why: String| CommandError::Usage(format!("{origin}: {why}"));
        let database = database.map_err(wrong)?;
        if let Some(warning) = database.warning {
            print_note(warning);
        }
        Ok(Some(database))
    }

    fn require(&self) -> Result<DatabaseConfig, CommandError> {
        let missing = || {
            format!(
                "no database specified\nhint: pass --postgres {EXAMPLE_URL}, or set the environment variable \
                 {POSTGRES_ENV_VAR}"
            )
        };
        self.resolve()?
            .ok_or_else(|| CommandError::Usage(missing()))
    }
}
