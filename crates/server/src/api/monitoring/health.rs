//! `grpc.health.v1`: reports whether the node accepts calls, for probes, load balancers and clients. It is available
//! from startup, and every service has the same health as the node.

use std::sync::Arc;

use futures::stream::{BoxStream, unfold};
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_reflection::pb::{v1, v1alpha};

use crate::node::health::{Health, HealthState};
use crate::proto::cluster::cluster_service_server as cluster;
use crate::proto::scaler::external_scaler_server as scaler;
use crate::proto::v1alpha1::{
    corndogs_service_server as corndogs, framework_service_server, record_service_server,
    schedule_service_server,
};

/// All services; the empty name is the node itself.
const SERVICES: [&str; 10] = [
    "",
    corndogs::SERVICE_NAME,
    record_service_server::SERVICE_NAME,
    framework_service_server::SERVICE_NAME,
    schedule_service_server::SERVICE_NAME,
    cluster::SERVICE_NAME,
    scaler::SERVICE_NAME,
    health_server::SERVICE_NAME,
    v1::server_reflection_server::SERVICE_NAME,
    v1alpha::server_reflection_server::SERVICE_NAME,
];

/// Reports the health of a node.
#[derive(Clone)]
pub struct HealthService(Arc<HealthState>);

impl HealthService {
    /// Creates the gRPC service.
    pub fn server(health: Arc<HealthState>) -> HealthServer<Self> {
        HealthServer::new(Self(health))
    }

    /// Whether a path belongs to this service.
    pub fn has_route(path: &str) -> bool {
        let service = path.strip_prefix('/').and_then(|path| path.split_once('/'));
        service.is_some_and(|(service, _)| service == health_server::SERVICE_NAME)
    }
}

#[tonic::async_trait]
impl health_server::Health for HealthService {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = &*request.get_ref().service;
        if !SERVICES.contains(&service) {
            let why = format!("unknown service {service:?}; use an empty name to check the node");
            return Err(Status::not_found(why));
        }
        Ok(Response::new(to_response(serving_status(&self.0.get()))))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let watch = HealthWatch {
            health: self.0.subscribe(),
            is_known: SERVICES.contains(&&*request.get_ref().service),
            told: None,
        };
        // An error ends the stream.
        let told = unfold(Some(watch), async |watch| {
            let mut watch = watch?;
            let next = watch.next().await;
            let goes_on = next.is_ok().then_some(watch);
            Some((next.map(to_response), goes_on))
        });
        Ok(Response::new(Box::pin(told)))
    }
}

/// The state of one `Watch` stream.
struct HealthWatch {
    health: watch::Receiver<Health>,
    is_known: bool,
    told: Option<ServingStatus>,
}

impl HealthWatch {
    /// Waits for the next status change. Fails when the node shuts down, because a graceful shutdown waits for open
    /// calls.
    async fn next(&mut self) -> Result<ServingStatus, Status> {
        loop {
            let health = self.health.borrow_and_update().clone();
            let now = match self.is_known {
                true => serving_status(&health),
                false => ServingStatus::ServiceUnknown,
            };
            if self.told != Some(now) {
                self.told = Some(now);
                return Ok(now);
            }
            let is_over = matches!(health, Health::Draining | Health::Failed(_));
            if is_over || self.health.changed().await.is_err() {
                return Err(Status::unavailable("the node is shutting down"));
            }
        }
    }
}

fn serving_status(health: &Health) -> ServingStatus {
    match health.write_rejection() {
        None => ServingStatus::Serving,
        Some(_) => ServingStatus::NotServing,
    }
}

fn to_response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use health_server::Health as _;

    use super::*;
    use crate::api::wire::json::DESCRIPTOR_POOL;

    #[test]
    fn all_services_are_known() {
        let public = DESCRIPTOR_POOL
            .services()
            .map(|service| service.full_name().to_owned());
        let public: Vec<String> = public.collect();
        assert!(public.len() >= 3);
        for service in public {
            assert!(SERVICES.contains(&&*service), "{service}");
        }
    }

    #[tokio::test]
    async fn a_watch_tells_each_change_until_the_node_ends() {
        let board = Arc::new(HealthState::default());
        let probes = HealthService(board.clone());
        let watch = async |service: &str| {
            let service = service.to_owned();
            let request = Request::new(HealthCheckRequest { service });
            probes.watch(request).await.unwrap().into_inner()
        };
        let (mut known, mut unknown) = (watch(corndogs::SERVICE_NAME).await, watch("x").await);
        let next = async |watch: &mut <HealthService as health_server::Health>::WatchStream| {
            let told = watch.next().await.unwrap();
            told.map(|told| told.status())
                .map_err(|status| status.code())
        };
        assert_eq!(next(&mut known).await, Ok(ServingStatus::NotServing));
        assert_eq!(next(&mut unknown).await, Ok(ServingStatus::ServiceUnknown));
        board.set(Health::Ready);
        assert_eq!(next(&mut known).await, Ok(ServingStatus::Serving));
        board.set(Health::Tight("low disk space".into()));
        board.set(Health::Draining);
        assert_eq!(next(&mut known).await, Ok(ServingStatus::NotServing));
        for watch in [&mut known, &mut unknown] {
            assert_eq!(next(watch).await, Err(tonic::Code::Unavailable));
            assert!(watch.next().await.is_none());
        }
    }
}
