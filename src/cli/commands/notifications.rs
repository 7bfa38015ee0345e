//! `corndogs notifications`: the messages that the server sends about incidents.

use clap::Args;
use corndogs_console::CommandError;

use crate::cli::connection::client::{ClusterService, MutationFlags};
use crate::cli::output::command_result::CommandOutput;
use crate::proto::cluster::TestNotificationRequest;

verbs! {
    /// Test the notifications about incidents
    ///
    /// A server that was started with --notify-url calls that webhook when an incident opens and when it resolves.
    NotificationsCommand {
        Test(SendTest),
    }
}

/// Send a test message to the server's webhook
///
/// The responding node sends the message once. The command fails unless the webhook accepts it.
#[derive(Debug, Args)]
#[command(mut_arg("deadline", |arg| arg.default_value("30s")))]
pub struct SendTest {
    #[command(flatten)]
    client: MutationFlags,
}

impl SendTest {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let sent = self
            .client
            .mutate(
                TestNotificationRequest {},
                ClusterService::test_notification,
            )
            .await?;
        let note = format!(
            "the webhook accepted a test message from node {}; check that it appears in the channel, because some services discard a message after accepting it",
            sent.node_id
        );
        Ok(CommandOutput::from_text(String::new()).with_note(&note))
    }
}
