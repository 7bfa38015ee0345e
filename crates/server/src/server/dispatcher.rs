//! Routes a request to a service by its path.

use std::sync::{Arc, OnceLock};

use tonic::Status;
use tonic::codegen::Service as TowerService;
use tonic::codegen::http::Request;
use tonic_health::pb::health_server::HealthServer;

use super::bodies::RequestBody;
use super::listener::{RequestHandler, ResponseFuture};
use super::services::Services;
use super::web::{WebHandler, is_grpc};
use super::{admission, grpc_compression};
use crate::api::monitoring::health::HealthService;
use crate::node::health::HealthState;

/// Handles all requests from clients and operators. Until the services are available, it responds with the reason.
#[derive(Clone)]
pub struct Dispatcher {
    services: Arc<OnceLock<Services>>,
    health: Arc<HealthState>,
    probes: HealthServer<HealthService>,
    web: Arc<WebHandler>,
}

impl Dispatcher {
    /// Serves `web` immediately, and the services once they are available.
    pub fn new(health: Arc<HealthState>, web: WebHandler) -> Self {
        Self {
            services: Arc::default(),
            probes: HealthService::server(health.clone()),
            health,
            web: Arc::new(web),
        }
    }

    /// Starts routing calls to these services.
    pub fn set_services(&self, services: Services) {
        // This cannot fail: the node is created only once, so the cell is empty.
        let _ = self.services.set(services);
    }

    /// The services.
    ///
    /// # Errors
    /// The reason why they aren't available yet.
    pub fn services(&self) -> Result<&Services, Status> {
        self.services.get().ok_or_else(|| {
            let why = self.health.get().read_rejection();
            let why = why.unwrap_or_else(|| "the node is starting".into());
            // Released clients match "nothing was done".
            Status::unavailable(format!("{why}; nothing was done"))
        })
    }
}

impl Dispatcher {
    /// Handles a request.
    pub fn handle(&self, mut request: Request<RequestBody>) -> ResponseFuture {
        if let Err(denied) = admission::admit(&request) {
            let response = self.web.reject(&request, denied);
            return Box::pin(async { Ok(response) });
        }
        if !is_grpc(&request) {
            let dispatch = self.clone();
            return Box::pin(async move {
                Ok(dispatch.web.handle(|| dispatch.services(), request).await)
            });
        }
        let path = request.uri().path();
        let count = || self.web.connect.request_checker(path);
        let (count, of_unpacked) = match request
            .headers()
            .contains_key(grpc_compression::ENCODING_HEADER)
        {
            true => (count(), Some(count())),
            false => (count(), None),
        };
        request.body_mut().set_entry_counter(count);
        let Some(count) = of_unpacked else {
            return self.route_grpc(request);
        };
        let dispatch = self.clone();
        let serve = move |request| dispatch.route_grpc(request);
        Box::pin(async { Ok(grpc_compression::handle(request, count, serve).await) })
    }

    fn route_grpc(&self, request: Request<RequestBody>) -> ResponseFuture {
        if HealthService::has_route(request.uri().path()) {
            return self.probes.clone().call(request);
        }
        match self.services() {
            Ok(services) => services.call(request),
            Err(status) => Box::pin(async move { Ok(status.into_http()) }),
        }
    }

    /// A request handler for a listener.
    pub fn handler(&self) -> RequestHandler {
        let dispatch = self.clone();
        Arc::new(move |_, request| dispatch.handle(request))
    }
}
