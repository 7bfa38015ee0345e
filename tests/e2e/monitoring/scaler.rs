//! The KEDA scaler reports how many workers a queue needs. `tests/python/kubernetes/test_keda.py` uses it to scale real workers.

use corndogs::proto::scaler::external_scaler_client::ExternalScalerClient;
use corndogs::proto::scaler::*;
use corndogs::proto::v1alpha1::*;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::common::{Api, Server, ServerSetup, code, error_mentions, now_ns};
use crate::limits::keyed_limits::{one_by, prepared, set as set_limit, task as tagged};
use crate::security::access::{Guarded, caller, role};
use crate::tasks::waiting::claim;

const METRIC: &str = "corndogs-workers";

struct Keda(ExternalScalerClient<Channel>);

impl Keda {
    async fn connect(server: &Server) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{}", server.grpc)).unwrap();
        Self(ExternalScalerClient::new(endpoint.connect().await.unwrap()))
    }

    /// As KEDA asks: for the metric that the scaler has named, then whether it is active.
    async fn workers(&mut self, trigger: &[(&str, &str)]) -> Result<i64, Status> {
        let object = object(trigger);
        let specs = self.0.get_metric_spec(object.clone()).await?.into_inner();
        let [spec] = &specs.metric_specs[..] else {
            panic!("{specs:?}");
        };
        assert_eq!((spec.target_size, spec.target_size_float), (1, 1.0));
        let request = GetMetricsRequest {
            scaled_object_ref: Some(object.clone()),
            metric_name: spec.metric_name.clone(),
        };
        let values = self.0.get_metrics(request).await?.into_inner();
        let [value] = &values.metric_values[..] else {
            panic!("{values:?}");
        };
        assert_eq!(value.metric_name, METRIC);
        assert_eq!(value.metric_value as f64, value.metric_value_float);
        let is_active = self.0.is_active(object).await?.into_inner().result;
        assert_eq!(is_active, value.metric_value > 0);
        Ok(value.metric_value)
    }
}

fn object(trigger: &[(&str, &str)]) -> ScaledObjectRef {
    let fields = trigger.iter();
    ScaledObjectRef {
        name: "workers".into(),
        namespace: "mail".into(),
        scaler_metadata: fields
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect(),
    }
}

fn task(queue: &str) -> SubmitTaskRequest {
    SubmitTaskRequest {
        queue: queue.into(),
        ..Default::default()
    }
}

async fn submit(api: &mut Api, queue: &str, tasks: usize) {
    for _ in 0..tasks {
        api.submit(task(queue)).await.unwrap();
    }
}

async fn set(api: &mut Api, change: SetQueueRequest) {
    let queue = "mail".to_owned();
    let request = SetQueueRequest { queue, ..change };
    api.client.set_queue(request).await.unwrap();
}

#[tokio::test]
async fn only_work_that_can_be_done_counts() {
    let server = Server::start().await;
    let (mut api, mut keda) = (server.api().await, Keda::connect(&server).await);
    let mail = [("queue", "mail")];
    assert_eq!(keda.workers(&mail).await.unwrap(), 0);
    let tomorrow = SubmitTaskRequest {
        not_before: i64::try_from(now_ns()).unwrap() + 86_400_000_000_000,
        ..task("mail")
    };
    api.submit(tomorrow).await.unwrap();
    assert_eq!(keda.workers(&mail).await.unwrap(), 0);
    submit(&mut api, "mail", 6).await;
    submit(&mut api, "bills", 2).await;
    for _ in 0..2 {
        assert!(api.claim(claim("mail", 0)).await.unwrap().is_some());
    }
    assert_eq!(keda.workers(&mail).await.unwrap(), 6);
    let both = [("queue", "mail,bills")];
    assert_eq!(keda.workers(&both).await.unwrap(), 8);
    let few = [("queue", "mail"), ("tasksPerWorker", "10")];
    assert_eq!(keda.workers(&few).await.unwrap(), 3);
    let other_state = [("queue", "mail"), ("state", "checked")];
    assert_eq!(keda.workers(&other_state).await.unwrap(), 0);
    let other_work = [("queue", "mail"), ("workingState", "checking")];
    assert_eq!(keda.workers(&other_work).await.unwrap(), 4);

    let limited = SetQueueRequest {
        max_in_flight: Some(3),
        ..Default::default()
    };
    set(&mut api, limited).await;
    assert_eq!(keda.workers(&mail).await.unwrap(), 3);
    let slow = SetQueueRequest {
        max_in_flight: Some(-1),
        max_claims_per_s: Some(2),
        ..Default::default()
    };
    set(&mut api, slow).await;
    assert_eq!(keda.workers(&mail).await.unwrap(), 4);
    let paused = SetQueueRequest {
        paused: Some(true),
        ..Default::default()
    };
    set(&mut api, paused).await;
    // Those that work go on.
    assert_eq!(keda.workers(&mail).await.unwrap(), 2);
}

#[tokio::test]
async fn nobody_is_started_for_what_limits_hold_back() {
    let server = Server::start().await;
    let (mut api, mut keda) = (server.api().await, Keda::connect(&server).await);
    let mail = [("queue", "mail")];
    set_limit(&mut api, one_by("tenants", &["tenant"], &["mail"]))
        .await
        .unwrap();
    for tenant in ["acme", "acme", "acme", "globex"] {
        let task = tagged("mail", &format!("tenant={tenant}"));
        api.submit(task).await.unwrap();
    }
    assert_eq!(keda.workers(&mail).await.unwrap(), 2);
    api.claim(claim("mail", 0)).await.unwrap().unwrap();
    assert_eq!(keda.workers(&mail).await.unwrap(), 2);
    api.claim(claim("mail", 0)).await.unwrap().unwrap();
    assert_eq!(keda.workers(&mail).await.unwrap(), 2);

    let paced = |name: &str, per| Limit {
        per,
        ..one_by(name, &["tenant"], &["bills"])
    };
    submit_for(&mut api, "bills", "acme", 3).await;
    let bills = [("queue", "bills")];
    // A worker that is started has its next task within a minute.
    set_limit(&mut api, paced("a minute", 60)).await.unwrap();
    prepared(&api).await;
    let held = api.claim(claim("bills", 0)).await.unwrap().unwrap();
    crate::limits::keyed_limits::complete(&mut api, &held).await;
    assert_eq!(api.claim(claim("bills", 0)).await.unwrap(), None);
    assert_eq!(keda.workers(&bills).await.unwrap(), 1);
    let hour = Limit {
        amount: Some(2),
        ..paced("an hour", 3600)
    };
    set_limit(&mut api, hour).await.unwrap();
    assert_eq!(keda.workers(&bills).await.unwrap(), 1);
    crate::limits::keyed_limits::pause(&mut api, "an hour", "acme", 600).await;
    assert_eq!(keda.workers(&bills).await.unwrap(), 0);

    // Both queues share one place.
    set_limit(&mut api, one_by("shared", &[], &["a", "b"]))
        .await
        .unwrap();
    submit(&mut api, "a", 2).await;
    submit(&mut api, "b", 2).await;
    let both = [("queue", "a,b")];
    assert_eq!(keda.workers(&both).await.unwrap(), 1);
}

async fn submit_for(api: &mut Api, queue: &str, tenant: &str, tasks: usize) {
    let task = tagged(queue, &format!("tenant={tenant}"));
    api.submit_tasks(vec![task; tasks]).await.unwrap();
}

#[tokio::test]
async fn a_stream_tells_each_change() {
    let mut server = Server::start().await;
    let (mut api, mut keda) = (server.api().await, Keda::connect(&server).await);
    let stream = keda.0.stream_is_active(object(&[("queue", "mail")])).await;
    let mut stream = stream.unwrap().into_inner();
    let mut next = async || stream.message().await.unwrap().map(|news| news.result);
    assert_eq!(next().await, Some(false));
    submit(&mut api, "mail", 1).await;
    assert_eq!(next().await, Some(true));
    let held = api.claim(claim("mail", 0)).await.unwrap().unwrap();
    let done = CompleteTaskRequest {
        uuid: held.uuid,
        ..Default::default()
    };
    api.complete(done).await.unwrap();
    assert_eq!(next().await, Some(false));
    // A node that stops sends KEDA elsewhere.
    assert_eq!(tokio::join!(next(), server.stop()), (None, Some(0)));
}

#[tokio::test]
async fn a_trigger_shows_its_token() {
    let rules = caller("mailer", &role("work", "mail")) + &caller("ops", &role("admin", "*"));
    let guarded = Guarded::start_with(&rules, |setup: ServerSetup| {
        setup.arg("--log-level", "trace")
    })
    .await;
    let mut keda = Keda::connect(&guarded.server).await;
    for token in ["token", "tokenFromEnv"] {
        let mail = [("queue", "mail"), (token, "mailer")];
        assert_eq!(keda.workers(&mail).await.unwrap(), 0);
    }
    let refused = [
        (vec![("queue", "mail")], Code::Unauthenticated),
        (
            vec![("queue", "mail"), ("token", "guessed-token")],
            Code::Unauthenticated,
        ),
        (
            vec![("queue", "mail"), ("token", "gëssed-token")],
            Code::Unauthenticated,
        ),
        (
            vec![("queue", "mail"), ("token", "guessed\ntoken")],
            Code::InvalidArgument,
        ),
        (
            vec![("queue", "mail,bills"), ("token", "mailer")],
            Code::PermissionDenied,
        ),
        (vec![("token", "mailer")], Code::InvalidArgument),
    ];
    for (trigger, expected) in refused {
        let answer = keda.workers(&trigger).await;
        assert_eq!(code(&answer), expected, "{answer:?}");
        let stream = keda.0.stream_is_active(object(&trigger)).await;
        let first = match stream {
            Ok(mut stream) => stream.get_mut().message().await.map(|_| ()),
            Err(status) => Err(status),
        };
        assert_eq!(code(&first), expected, "{first:?}");
    }
    assert!(!guarded.server.stderr().contains("guessed"));
}

#[tokio::test]
async fn a_wrong_trigger_is_told_which_field_is_wrong() {
    let server = Server::start().await;
    let mut keda = Keda::connect(&server).await;
    for field in ["taskPerWorker", "tasksPerWorker", "jobs", "maxAgeS"] {
        let wrong = keda.workers(&[("queue", "mail"), (field, "x")]).await;
        let status = wrong.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(error_mentions(&status, &[field]), "{status}");
    }
    let request = GetMetricsRequest {
        scaled_object_ref: Some(object(&[("queue", "mail")])),
        metric_name: "s0-other".into(),
    };
    let status = keda.0.get_metrics(request).await.unwrap_err();
    assert!(error_mentions(&status, &["metricName", METRIC]), "{status}");
}
