//! The external scaler for KEDA, which reports how many workers are needed.
//!
//! Responses are linearizable, like all reads. A node that cannot guarantee this returns an error, and KEDA then leaves
//! the number of workers unchanged.

pub mod trigger;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

use crate::access::caller_limits::UsagePermit;
use crate::access::{AccessDenied, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate::{CheckResult, invalid};
use crate::api::request::authorization::{AccessControlled, COUNT, RoleCheck};
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::request::origin::CallOrigin;
use crate::api::wire::status::to_status;
use crate::proto::scaler::*;

/// The only metric: how many workers are needed.
const METRIC: &str = "corndogs-workers";
/// How often a stream checks whether workers are needed. Starting a worker takes longer than this.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An unresponsive node must not delay the metric. Without the roster, prefetched tasks count as running.
const ROSTER_TIMEOUT: Duration = Duration::from_secs(1);

impl AccessControlled for ScaledObjectRef {
    fn check(&self, needs: &mut RoleCheck) -> Result<(), AccessDenied> {
        needs.require(COUNT, RoleScope::AnyQueue)?;
        trigger::queues(self).try_for_each(|queue| needs.require(COUNT, RoleScope::Queue(queue)))
    }
}

/// Whether a trigger's queues need a worker. They claim the default state unless the trigger names another one.
async fn needs_workers(backend: &Backend, object: &ScaledObjectRef) -> Result<bool, Status> {
    let crew = trigger::parse_worker_pool(object, &backend.translator.defaults.current_state)?;
    let (node, now) = (&backend.node, backend.node.clock().now());
    let needed = node.read(|view| crew.desired_workers(view, now, None));
    Ok(needed.await.map_err(to_status)? > 0)
}

/// How many workers they need, which also depends on the workers' prefetch and on the age of the tasks.
async fn required_workers(backend: &Backend, object: &ScaledObjectRef) -> Result<u64, Status> {
    let mut crew = trigger::parse_worker_pool(object, &backend.translator.defaults.current_state)?;
    let node = &backend.node;
    if let Ok(Ok(roster)) = tokio::time::timeout(ROSTER_TIMEOUT, backend.roster.get(node)).await {
        crew.max_occupied = roster.max_occupied_slots(&crew.queues).await;
    }
    node.read(|_| Ok(())).await.map_err(to_status)?;
    let waits = node.scan_each(0..crew.queues.len(), |view, at| {
        crew.waiting_since_ns(view, &crew.queues[at])
    });
    let since_ns = waits.await.map_err(to_status)?.into_iter().flatten().min();
    let now = node.clock().now();
    let needed = node.read_local(|view| crew.desired_workers(view, now, since_ns));
    needed.map_err(to_status)
}

/// Copies the trigger's token into the call's metadata, as a bearer token.
fn with_trigger_token(
    mut request: Request<ScaledObjectRef>,
) -> CheckResult<Request<ScaledObjectRef>> {
    if let Some(token) = trigger::token(request.get_ref()) {
        let Ok(mut shown) = MetadataValue::try_from(format!("Bearer {token}").as_bytes()) else {
            return invalid("token", "must contain only printable ASCII characters");
        };
        shown.set_sensitive(true);
        request.metadata_mut().insert("authorization", shown);
    }
    Ok(request)
}

pub async fn is_active(
    backend: &Backend,
    request: Request<ScaledObjectRef>,
    call: &CallRunner,
) -> Result<Response<IsActiveResponse>, Status> {
    call.run_read(with_trigger_token(request)?, |object, _| async move {
        let result = needs_workers(backend, &object).await?;
        Ok(IsActiveResponse { result })
    })
    .await
}

pub async fn watch(
    backend: &Arc<Backend>,
    request: Request<ScaledObjectRef>,
    call: &CallRunner,
) -> Result<Response<BoxStream<'static, Result<IsActiveResponse, Status>>>, Status> {
    let (metadata, extensions, object) = with_trigger_token(request)?.into_parts();
    let origin = CallOrigin::new(metadata, &extensions);
    let method = call.method();
    let turn = backend
        .permits
        .authorize_stream(method, &origin, None)
        .await?;
    let watch = ScalerWatch {
        backend: backend.clone(),
        method,
        origin,
        object,
        last: None,
        _turn: turn,
    };
    let changes = stream::try_unfold(watch, async |mut watch| match watch.next().await {
        Ok(result) => Ok(Some((IsActiveResponse { result }, watch))),
        // End the stream normally, so that KEDA reconnects immediately, possibly to another node. After an error, it
        // would back off for longer each time.
        Err(why) if why.code() == Code::Unavailable && watch.last.is_some() => Ok(None),
        Err(why) => Err(why),
    });
    Ok(Response::new(changes.boxed()))
}

pub async fn get_metric_spec(
    backend: &Backend,
    request: Request<ScaledObjectRef>,
    call: &CallRunner,
) -> Result<Response<GetMetricSpecResponse>, Status> {
    call.run_read(with_trigger_token(request)?, |object, _| async move {
        trigger::parse_worker_pool(&object, &backend.translator.defaults.current_state)?;
        let one_worker = MetricSpec {
            metric_name: METRIC.to_owned(),
            target_size: 1,
            target_size_float: 1.0,
        };
        Ok(GetMetricSpecResponse {
            metric_specs: vec![one_worker],
        })
    })
    .await
}

pub async fn get_metrics(
    backend: &Backend,
    request: Request<GetMetricsRequest>,
    call: &CallRunner,
) -> Result<Response<GetMetricsResponse>, Status> {
    let (metadata, extensions, request) = request.into_parts();
    let object = request.scaled_object_ref.unwrap_or_default();
    let signed = with_trigger_token(Request::from_parts(metadata, extensions, object))?;
    call.run_read(signed, |object, _| async move {
        if request.metric_name != METRIC {
            invalid("metricName", format!("must be {METRIC}"))?;
        }
        let needed = required_workers(backend, &object).await?;
        let workers = MetricValue {
            metric_name: METRIC.to_owned(),
            metric_value: saturating_i64(needed),
            metric_value_float: needed as f64,
        };
        Ok(GetMetricsResponse {
            metric_values: vec![workers],
        })
    })
    .await
}

/// Notifies KEDA when workers become needed or are no longer needed.
struct ScalerWatch {
    backend: Arc<Backend>,
    method: &'static str,
    origin: CallOrigin,
    object: ScaledObjectRef,
    last: Option<bool>,
    _turn: UsagePermit,
}

impl ScalerWatch {
    /// Returns whether workers are needed: immediately on the first call, and afterwards on each change. Every poll
    /// authorizes the caller again.
    async fn next(&mut self) -> Result<bool, Status> {
        loop {
            if self.last.is_some() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let permits = &self.backend.permits;
            let checked = permits.authorize(self.method, &self.origin, &self.object);
            let _pass = checked.await?;
            let is_active = needs_workers(&self.backend, &self.object).await?;
            if self.last != Some(is_active) {
                self.last = Some(is_active);
                return Ok(is_active);
            }
        }
    }
}
