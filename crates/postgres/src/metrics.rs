//! The relay's Prometheus metrics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use corndogs_clock::background;
use corndogs_clock::clock;
use corndogs_console::CommandError;
use corndogs_server::http::{MetricsText, serve_metrics};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::peer_error::Peer;
use super::transfer_loop::{POLL_INTERVAL, PeerStatus, PeerStatuses};

#[derive(Default)]
pub struct RelayStats {
    pub submitted: usize,
    pub refused: usize,
    pub refused_rows: i64,
    /// The age of the oldest row at the last poll.
    pub age_s: f64,
    /// The time of the last poll, or of startup, by the monotonic clock.
    pub looked: Duration,
}

pub async fn serve(
    address: SocketAddr,
    figures: Arc<Mutex<RelayStats>>,
    contacts: PeerStatuses,
) -> Result<(), CommandError> {
    let taken = |error| {
        CommandError::Failed(format!(
            "--http-listen: cannot listen on {address}: {error}"
        ))
    };
    let listener = TcpListener::bind(address).await.map_err(taken)?;
    let render = move || render_metrics(&figures.lock(), &contacts.lock(), clock::monotonic());
    background::spawn(serve_metrics(listener, render));
    Ok(())
}

fn render_metrics(figures: &RelayStats, contacts: &[PeerStatus; 2], now: Duration) -> String {
    let mut text = MetricsText::default();
    // While polls fail, assume that a row has been waiting since the last successful one.
    let blind = now.saturating_sub(figures.looked + 2 * POLL_INTERVAL);
    let lag_s = figures.age_s + blind.as_secs_f64();
    text.gauge(
        "corndogs_relay_lag_seconds",
        "Age of the oldest pending row in the outbox, in seconds",
        lag_s,
    );
    text.gauge(
        "corndogs_relay_refused_rows",
        "Rejected rows in the outbox, which have a reason in the column `refused`",
        figures.refused_rows,
    );
    text.counter(
        "corndogs_relay_submitted_total",
        "Rows that this relay has submitted and deleted",
        figures.submitted,
    );
    text.counter(
        "corndogs_relay_refused_total",
        "Rows that this relay has marked as rejected",
        figures.refused,
    );
    let peers = [("postgres", Peer::Postgres), ("corndogs", Peer::Corndogs)];
    let reached = peers.map(|(name, peer)| {
        (
            [("peer", name)],
            u8::from(contacts[peer as usize] == PeerStatus::Answers),
        )
    });
    text.gauges(
        "corndogs_relay_reaches",
        "1 if the last request to this peer received a response",
        reached,
    );
    text.0
}
