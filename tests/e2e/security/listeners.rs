//! Which clients a listener serves: other machines, proxies and foreign host names.

use std::net::SocketAddr;

use corndogs::proto::cluster::WhoAmIRequest;
use corndogs::proto::cluster::cluster_service_client::ClusterServiceClient;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use super::access::{Guarded, caller, role};
use crate::common::{Server, ServerSetup, error_mentions};

const LIST: &str = "/corndogs.v1alpha1.CorndogsService/ListTasks";
const FOREIGN: [&str; 2] = ["-H", "host: other.example"];
const FORWARDED: [&str; 2] = ["-H", "x-forwarded-for: 10.0.0.7"];

/// The HTTP status of a page, or of the call [`LIST`].
async fn status(address: SocketAddr, path: &str, options: &[&str]) -> u16 {
    let mut curl = tokio::process::Command::new("curl");
    curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}"]);
    if path == LIST {
        curl.args(["--json", "{}"]);
    }
    curl.args(options).arg(format!("http://{address}{path}"));
    let printed = curl.output().await.unwrap().stdout;
    String::from_utf8(printed).unwrap().parse().unwrap()
}

/// Asks over gRPC, with this `:authority`, whether the server is open to other machines.
async fn is_unguarded(server: &Server, authority: &str) -> Result<bool, Status> {
    let endpoint = Endpoint::from_shared(format!("http://{}", server.grpc)).unwrap();
    let endpoint = endpoint.origin(format!("http://{authority}").parse().unwrap());
    let mut client = ClusterServiceClient::new(endpoint.connect().await.unwrap());
    let me = client.who_am_i(WhoAmIRequest {}).await?;
    Ok(me.into_inner().is_unguarded)
}

#[tokio::test]
async fn public_listener_without_an_access_file_does_not_start() {
    let home = tempfile::tempdir().unwrap();
    let mut setup = ServerSetup::new(&home.path().join("data"));
    setup.is_public = true;
    let (code, log) = setup.expect_start_failure();
    assert_eq!(code, Some(2), "{log}");
    assert!(log.contains("--access FILE") && log.contains("--insecure-clients true"));
    assert!(!setup.data_dir.exists());
}

#[tokio::test]
async fn foreign_hosts_and_proxies_get_only_probes_without_an_access_file() {
    let server = Server::start().await;
    for address in [server.grpc, server.http] {
        for path in [LIST, "/metrics", "/"] {
            assert_eq!(status(address, path, &FOREIGN).await, 401, "{path}");
            assert_eq!(status(address, path, &FORWARDED).await, 401, "{path}");
            let tunneled = ["-H", "host: localhost:18080"];
            assert_eq!(status(address, path, &tunneled).await, 200, "{path}");
        }
        assert_eq!(status(address, "/readyz", &FOREIGN).await, 200);
    }
    assert!(!is_unguarded(&server, "localhost:5080").await.unwrap());
    let denied = is_unguarded(&server, "other.example").await.unwrap_err();
    assert_eq!(denied.code(), Code::Unauthenticated);
    assert!(error_mentions(&denied, &["--access", "--insecure-clients"]));
}

#[tokio::test]
async fn insecure_clients_have_full_access_except_rebound_pages() {
    let server = Server::start_with(|setup| setup.arg("--insecure-clients", "true")).await;
    let proxied = [FOREIGN, FORWARDED].concat();
    for path in [LIST, "/metrics"] {
        assert_eq!(status(server.grpc, path, &proxied).await, 200);
    }
    assert!(is_unguarded(&server, "corndogs:5080").await.unwrap());
    let rebound = [FOREIGN, ["-H", "origin: http://other.example"]].concat();
    assert_eq!(status(server.http, LIST, &rebound).await, 401);
}

#[tokio::test]
async fn access_file_decides_behind_a_proxy_even_with_insecure_clients() {
    let rules = caller("ops", &role("admin", "*"));
    let insecure = |setup: ServerSetup| setup.arg("--insecure-clients", "true");
    let guarded = Guarded::start_with(&rules, insecure).await;
    let proxied = [FOREIGN, FORWARDED].concat();
    assert_eq!(status(guarded.server.grpc, LIST, &proxied).await, 401);
    let signed_in = [FOREIGN, FORWARDED, ["-H", "authorization: Bearer ops"]].concat();
    assert_eq!(status(guarded.server.grpc, LIST, &signed_in).await, 200);
}

/// Only Linux routes all of 127.0.0.0/8, whose second address stands for another pod here.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn other_machines_get_only_probes_and_metrics_without_the_remote_dashboard() {
    let server = Server::start_with(|setup| setup.env("CORNDOGS_REMOTE_DASHBOARD", "false")).await;
    let other = ["--interface", "127.0.0.2"];
    for path in [LIST, "/"] {
        assert_eq!(status(server.http, path, &other).await, 403, "{path}");
        assert_eq!(status(server.http, path, &[]).await, 200, "{path}");
        assert_eq!(status(server.grpc, path, &other).await, 200, "{path}");
    }
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(status(server.http, path, &other).await, 200, "{path}");
    }
}
