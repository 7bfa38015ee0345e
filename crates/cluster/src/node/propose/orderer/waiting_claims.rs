//! Waiting claims that share the entry which makes their tasks claimable.

use tokio::sync::mpsc;

use super::{MAX_GROUP_ITEMS, WakeClaims, group_len};
use crate::node::propose::group_commit::{ExpectedClients, gather};
use crate::node::propose::proposal::OrdererInput;
use crate::raft::types::Commands;

/// The maximum number of an entry's commands that are decoded in order to wake claims.
const MAX_FORECAST_COMMANDS: usize = 128;
/// How often an entry waits for woken claims, since further commands may arrive with them.
const MAX_WAKE_ROUNDS: usize = 2;

/// Wakes the claims that the next entry can serve, and collects them behind its other commands.
pub(super) async fn add_waiting_claims(
    wake: &WakeClaims,
    items: &mut mpsc::Receiver<OrdererInput>,
    waiting: &mut Vec<OrdererInput>,
) {
    let mut examined = 0;
    for _ in 0..MAX_WAKE_ROUNDS {
        let new = &waiting[examined..group_len(waiting)];
        examined += new.len();
        if !wake_for(wake, new) {
            return;
        }
        gather(items, waiting, MAX_GROUP_ITEMS, &ExpectedClients::default()).await;
    }
}

fn wake_for(wake: &WakeClaims, items: &[OrdererInput]) -> bool {
    let commands = items
        .iter()
        .flat_map(|item| Commands::decode_each(item.commands()));
    wake(&mut commands.take(MAX_FORECAST_COMMANDS))
}
