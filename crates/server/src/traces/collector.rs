//! The connection to the collector.

use std::time::Duration;

use hyper_rustls::{HttpsConnectorBuilder, builderstates::WantsSchemes};
use metrics::{Counter, counter};
use opentelemetry::KeyValue;
use opentelemetry_http::hyper::HyperClient;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{
    Protocol, SpanExporter, WithExportConfig, WithHttpConfig, WithTonicConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;
use tonic::transport::Endpoint;

use super::settings::TraceSettings;
use crate::tls::crypto_provider;

/// A connection to the collector.
pub struct Collector {
    exporter: SpanExporter,
    /// The timeout for an export, including all retries.
    timeout: Duration,
    is_gone: bool,
    sent: Counter,
    dropped: Counter,
}

impl Collector {
    /// Connects lazily, when the first spans are sent. Must be called in the runtime that will send them.
    ///
    /// # Errors
    /// If an environment variable is invalid.
    pub fn new(settings: &TraceSettings, instance: &str) -> Result<Self, String> {
        let mut exporter = match settings.is_grpc {
            true => grpc_exporter(settings)?,
            false => http_exporter(settings)?,
        };
        exporter.set_resource(&resource(instance));
        Ok(Self {
            exporter,
            timeout: settings.timeout,
            is_gone: false,
            sent: counter!("corndogs_spans_sent_total"),
            dropped: counter!("corndogs_spans_dropped_total"),
        })
    }

    /// Sends spans, and returns whether the collector accepted them. If it doesn't accept them in time, including
    /// retries, they are dropped.
    pub async fn export(&mut self, spans: Vec<SpanData>) -> bool {
        let count = spans.len() as u64;
        // The library's own timeout only determines whether it retries.
        let taken = tokio::time::timeout(self.timeout, self.exporter.export(spans)).await;
        let error = match taken {
            Ok(Ok(())) => {
                self.sent.increment(count);
                if std::mem::take(&mut self.is_gone) {
                    tracing::info!("trace export resumed");
                }
                return true;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {:?}", self.timeout),
        };
        self.dropped.increment(count);
        if !std::mem::replace(&mut self.is_gone, true) {
            tracing::warn!(%error, "trace export failed; spans are dropped until the collector recovers");
        }
        false
    }
}

fn grpc_exporter(settings: &TraceSettings) -> Result<SpanExporter, String> {
    let endpoint = settings.endpoint.as_str();
    let metadata = MetadataMap::from_headers(settings.non_ascii_headers.clone());
    let builder = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(endpoint)
        .with_metadata(metadata);
    let built = match is_https(endpoint) {
        true => {
            let address = Endpoint::from_shared(endpoint.to_owned());
            let address = address.map_err(|error| format!("{endpoint}: {error}"))?;
            let connector = https_connector_builder()?
                .https_only()
                .enable_http2()
                .build();
            builder.with_channel(address.connect_with_connector_lazy(connector))
        }
        false => builder,
    };
    built.build().map_err(|error| error.to_string())
}

fn http_exporter(settings: &TraceSettings) -> Result<SpanExporter, String> {
    let (endpoint, timeout) = (settings.endpoint.as_str(), settings.timeout);
    let builder = SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint(endpoint);
    let client: Box<dyn HttpClient> = match is_https(endpoint) {
        true => {
            let connector = https_connector_builder()?
                .https_only()
                .enable_http1()
                .build();
            Box::new(HyperClient::new(connector, timeout, None))
        }
        false => Box::new(HyperClient::with_default_connector(timeout, None)),
    };
    let headers = settings.non_ascii_headers.clone();
    let built = builder.with_http_client(ClientWithHeaders { client, headers });
    built.build().map_err(|error| error.to_string())
}

/// Adds headers to each request. The library's `with_headers` would omit values that are not ASCII.
#[derive(Debug)]
struct ClientWithHeaders {
    client: Box<dyn HttpClient>,
    headers: HeaderMap,
}

#[tonic::async_trait]
impl HttpClient for ClientWithHeaders {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        request.headers_mut().extend(self.headers.clone());
        self.client.send_bytes(request).await
    }
}

/// TLS that trusts the system's certificates.
fn https_connector_builder() -> Result<HttpsConnectorBuilder<WantsSchemes>, String> {
    HttpsConnectorBuilder::new()
        .with_provider_and_native_roots(crypto_provider())
        .map_err(|error| format!("cannot load the system's CA certificates: {error}"))
}

fn is_https(endpoint: &str) -> bool {
    endpoint.starts_with("https://")
}

/// The resource that identifies the sender of the spans. `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES` take
/// precedence.
fn resource(instance: &str) -> Resource {
    let own = [
        KeyValue::new("service.name", "corndogs"),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", instance.to_owned()),
    ];
    let resource = Resource::builder_empty()
        .with_attributes(own)
        .with_detector(Box::new(EnvResourceDetector::new()));
    match std::env::var("OTEL_SERVICE_NAME") {
        Ok(name) if !name.is_empty() => resource.with_service_name(name),
        _ => resource,
    }
    .build()
}
