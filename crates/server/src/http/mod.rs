//! The HTTP endpoints for operators: metrics, probes and the dashboard.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

mod dashboard;
mod largest_queues;
pub mod metrics;
mod prometheus_text;

use crate::config::Config;
use crate::node::Node;
use crate::node::health::HealthState;
use metrics::Metrics;
pub use prometheus_text::MetricsText;

const METRICS_CONTENT_TYPE: &str = "text/plain; version=0.0.4";

/// The state shared by the endpoints. There is no node until the data directory is open.
#[derive(Clone)]
pub struct HttpState {
    /// Whether the node is serving.
    pub health: Arc<HealthState>,
    /// The node, once it has started.
    pub node: Arc<std::sync::OnceLock<Node>>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
}

/// The router for all endpoints.
pub fn router(site: HttpState, config: &Config) -> Router {
    Router::new()
        .merge(dashboard::router(config, site.node.clone()))
        .route("/metrics", get(scrape))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .with_state(site)
}

/// Serves `/metrics` and `/livez` indefinitely, for a process that is not a node.
pub async fn serve_metrics(
    listener: tokio::net::TcpListener,
    render: impl Fn() -> String + Clone + Send + Sync + 'static,
) {
    let scrape =
        move || std::future::ready(([(header::CONTENT_TYPE, METRICS_CONTENT_TYPE)], render()));
    let pages = Router::new()
        .route("/metrics", get(scrape))
        .route("/livez", get(|| async { "ok\n" }));
    // After an error, `axum::serve` waits and retries.
    _ = axum::serve(listener, pages).await;
}

/// Returns 200, unless the disk has been stalled for so long that the process should be restarted.
async fn livez(State(site): State<HttpState>) -> Response {
    let disk = site.node.get().map(|node| node.disk().status());
    match disk
        .filter(|disk| disk.fails_liveness)
        .and_then(|disk| disk.stall_message())
    {
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
        None => "ok\n".into_response(),
    }
}

/// Returns 200 while the node accepts reads and writes, and otherwise 503 with the reason. The body also reports which
/// writes are rejected, and any clock problems.
async fn readyz(State(site): State<HttpState>) -> Response {
    let health = site.health.get();
    let snapshot = site.node.get().and_then(Node::snapshot_failure);
    match health.write_rejection() {
        None => {
            let stall = site
                .node
                .get()
                .and_then(|node| node.disk().status().stall_message());
            let clocks = site.node.get().map(Node::clock_warning);
            let clocks = clocks.filter(|trouble| !trouble.is_empty());
            let wrong: Vec<String> = health
                .growth_rejection()
                .into_iter()
                .chain(snapshot)
                .chain(stall)
                .chain(clocks)
                .collect();
            match &wrong[..] {
                [] => "ok\n".into_response(),
                wrong => format!("ok, but {}\n", wrong.join("; ")).into_response(),
            }
        }
        Some(why) => {
            let reasons: Vec<String> = [why].into_iter().chain(snapshot).collect();
            (StatusCode::SERVICE_UNAVAILABLE, reasons.join("; ") + "\n").into_response()
        }
    }
}

async fn scrape(State(site): State<HttpState>) -> Response {
    match site.metrics.clone().render(site.node.get()).await {
        Ok(text) => ([(header::CONTENT_TYPE, METRICS_CONTENT_TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}
