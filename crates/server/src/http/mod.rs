//! The HTTP side for operators: metrics, probes, and a page to look at.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

mod dashboard;
mod largest;
pub mod metrics;
mod text;

use crate::node::Node;
use crate::node::health::HealthBoard;
use metrics::Metrics;
pub use text::MetricsText;

const METRICS_TYPE: &str = "text/plain; version=0.0.4";

/// The data for the pages. There is no node until the data directory is open.
#[derive(Clone)]
pub struct Site {
    /// Whether the node serves.
    pub health: Arc<HealthBoard>,
    /// The node, once there is one.
    pub node: Arc<std::sync::OnceLock<Node>>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
}

/// All pages.
pub fn router(site: Site) -> Router {
    Router::new()
        .merge(dashboard::router())
        .route("/metrics", get(scrape))
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .with_state(site)
}

/// Serves `/metrics` and `/livez` for a process that is no node, for ever.
pub async fn serve_metrics(
    listener: tokio::net::TcpListener,
    render: impl Fn() -> String + Clone + Send + Sync + 'static,
) {
    let scrape = move || std::future::ready(([(header::CONTENT_TYPE, METRICS_TYPE)], render()));
    let pages = Router::new()
        .route("/metrics", get(scrape))
        .route("/livez", get(|| async { "ok\n" }));
    // It waits and tries again after an error.
    _ = axum::serve(listener, pages).await;
}

/// 200 while reads and writes are taken; else 503 and the reason. The text also says which writes are refused, and whether clocks are wrong.
async fn readyz(State(site): State<Site>) -> Response {
    let health = site.health.get();
    let clocks = site.node.get().map(Node::clock_trouble);
    match health.refuses_writes() {
        None => {
            let clocks = clocks.filter(|trouble| !trouble.is_empty());
            let wrong: Vec<String> = health.refuses_growth().into_iter().chain(clocks).collect();
            match &wrong[..] {
                [] => "ok\n".into_response(),
                wrong => format!("ok, but {}\n", wrong.join("; ")).into_response(),
            }
        }
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

async fn scrape(State(site): State<Site>) -> Response {
    match site.metrics.clone().render(site.node.get()).await {
        Ok(text) => ([(header::CONTENT_TYPE, METRICS_TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}
