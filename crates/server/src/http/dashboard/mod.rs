//! The dashboard: static pages that get all their data from the HTTP/JSON API, like any other client.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::json;

use crate::config::Config;
use crate::node::Node;

/// Scripts and styles are loaded only from this server, and other sites may not embed the pages in frames.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const HTML: &str = "text/html; charset=utf-8";
const JSON: &str = "application/json";
const STYLE: &str = "text/css";
const SCRIPT: &str = "text/javascript";

macro_rules! files {
    ($($kind:ident $file:literal;)*) => {
        /// The URL path, content type and content of each file.
        const FILES: &[(&str, &str, &str)] = &[
            ("/", HTML, include_str!("index.html")),
            $((concat!("/", $file), $kind, include_str!($file))),*
        ];
    };
}

files! {
    STYLE "queues/pipeline.css";
    STYLE "style.css";
    STYLE "vendor/uplot.css";
    SCRIPT "app.js";
    SCRIPT "charts/annotations.js";
    SCRIPT "charts/chart.js";
    SCRIPT "charts/time-range.js";
    SCRIPT "cluster/audit.js";
    SCRIPT "cluster/cluster.js";
    SCRIPT "cluster/workers.js";
    SCRIPT "core/access.js";
    SCRIPT "core/api.js";
    SCRIPT "core/components.js";
    SCRIPT "core/format.js";
    SCRIPT "core/html.js";
    SCRIPT "core/lockout.js";
    SCRIPT "core/monitor-role.js";
    SCRIPT "core/navigation.js";
    SCRIPT "core/search.js";
    SCRIPT "core/settings.js";
    SCRIPT "core/suggest.js";
    SCRIPT "core/token.js";
    SCRIPT "limits/limits.js";
    SCRIPT "limits/throttling.js";
    SCRIPT "overview/incidents.js";
    SCRIPT "overview/overview.js";
    SCRIPT "overview/storage.js";
    SCRIPT "queues/function-backlog.js";
    SCRIPT "queues/function-pauses.js";
    SCRIPT "queues/functions.js";
    SCRIPT "queues/groups.js";
    SCRIPT "queues/pipeline.js";
    SCRIPT "queues/pipeline-arrows.js";
    SCRIPT "queues/pipeline-stage.js";
    SCRIPT "queues/queue.js";
    SCRIPT "queues/queues.js";
    SCRIPT "queues/settings-form.js";
    SCRIPT "queues/stage-pauses.js";
    SCRIPT "queues/stage-settings.js";
    SCRIPT "tasks/arguments.js";
    SCRIPT "tasks/bulk-progress.js";
    SCRIPT "tasks/bulk.js";
    SCRIPT "tasks/celery.js";
    SCRIPT "tasks/content.js";
    SCRIPT "tasks/dead-letter.js";
    SCRIPT "tasks/external-links.js";
    SCRIPT "tasks/filter.js";
    SCRIPT "tasks/forms.js";
    SCRIPT "tasks/last-error.js";
    SCRIPT "tasks/log.js";
    SCRIPT "tasks/scan.js";
    SCRIPT "tasks/stage-path.js";
    SCRIPT "tasks/stages.js";
    SCRIPT "tasks/state-change.js";
    SCRIPT "tasks/status.js";
    SCRIPT "tasks/status-tabs.js";
    SCRIPT "tasks/steps.js";
    SCRIPT "tasks/task.js";
    SCRIPT "tasks/tasks.js";
    SCRIPT "tasks/updates.js";
    SCRIPT "tasks/wait-reasons.js";
    SCRIPT "vendor/preact-htm.js";
    SCRIPT "vendor/uplot.js";
    SCRIPT "workflows/run.js";
    SCRIPT "workflows/runs.js";
    SCRIPT "workflows/schedules.js";
}

/// Serves the files, and the options that the pages use.
pub fn router<S: Clone + Send + Sync + 'static>(
    config: &Config,
    node: Arc<OnceLock<Node>>,
) -> Router<S> {
    let mut settings = json!({
        "logsUrl": config.logs_url,
        "tracesUrl": config.traces_url,
        "maskFields": config.mask_fields,
    });
    let name = config.cluster_name.clone();
    let settings = get(move || async move {
        let cluster_id = node.get().and_then(|node| node.peers().cluster_id());
        settings["cluster"] = cluster_id.map(|id| name.label(id)).unwrap_or(name.0).into();
        file_response(JSON, settings.to_string())
    });
    let router = Router::new().route("/settings.json", settings);
    FILES.iter().fold(router, |router, &(path, kind, text)| {
        router.route(path, get(move || async move { file_response(kind, text) }))
    })
}

fn file_response(kind: &'static str, text: impl IntoResponse) -> Response {
    let headers: [(HeaderName, HeaderValue); 4] = [
        (header::CONTENT_TYPE, HeaderValue::from_static(kind)),
        (
            header::CONTENT_SECURITY_POLICY,
            HeaderValue::from_static(CSP),
        ),
        (
            header::X_CONTENT_TYPE_OPTIONS,
            HeaderValue::from_static("nosniff"),
        ),
        // The files change between versions of the binary.
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
    ];
    (headers, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a browser would request a script only after it has loaded the one that imports it.
    #[test]
    fn index_preloads_every_import_of_a_preloaded_module() {
        let (_, _, index) = FILES[0];
        let is_preloaded = |path: &str| index.contains(&format!("\"{}\"", &path[1..]));
        for (path, ..) in FILES.iter().filter(|(_, kind, _)| *kind == SCRIPT) {
            let import = format!("/{}\";", path.rsplit('/').next().unwrap());
            let mut importers = FILES.iter().filter(|(_, _, text)| text.contains(&import));
            let is_needed = importers.any(|(path, ..)| is_preloaded(path));
            assert!(is_preloaded(path) || !is_needed, "{path}");
            let is_on_demand = include_str!("app.js").contains(&format!("onDemand(\".{path}\""));
            assert!(!is_preloaded(path) || !is_on_demand, "{path}");
        }
    }
}
