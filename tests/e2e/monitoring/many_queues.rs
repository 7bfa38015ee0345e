//! With very many queues, inspection stays cheap, and the original API's calls still return all of them.

use std::collections::BTreeMap;

use corndogs::proto::v1alpha1::*;

use crate::common::{Api, Server, http_call, http_get, metric, metrics};

const QUEUES: usize = 3000;
/// The numbers of the queues with the most tasks, the largest first.
const LARGE: [(usize, i64); 3] = [(2999, 9), (7, 5), (1500, 3)];

fn queue(number: usize) -> String {
    format!("{number:04}-{}", "q".repeat(200))
}

/// Puts a task into each queue, and more into the large ones.
async fn fill(api: &mut Api) -> i64 {
    let numbers = (0..QUEUES).chain(LARGE.iter().flat_map(|(number, tasks)| {
        let more = usize::try_from(tasks - 1).unwrap();
        std::iter::repeat_n(*number, more)
    }));
    let tasks: Vec<_> = numbers
        .map(|number| SubmitTaskRequest {
            queue: queue(number),
            ..Default::default()
        })
        .collect();
    for batch in tasks.chunks(1000) {
        api.submit_tasks(batch.to_vec()).await.unwrap();
    }
    i64::try_from(tasks.len()).unwrap()
}

#[tokio::test]
async fn a_scrape_names_the_largest_and_sums_up_the_rest() {
    let server = Server::start().await;
    let total = fill(&mut server.api().await).await;
    let (status, text) = http_get(server.http, "/metrics").await.unwrap();
    assert_eq!(status, 200);
    assert!(text.len() < 1 << 20, "{} bytes", text.len());
    let lines = text.lines();
    let named = lines.filter_map(|line| line.strip_prefix("corndogs_tasks_in_queue{queue=\""));
    let named: Vec<(&str, i64)> = named
        .map(|line| {
            let (labels, tasks) = line.rsplit_once(' ').unwrap();
            (&labels[..4], tasks.parse().unwrap())
        })
        .collect();
    let largest: Vec<_> = LARGE
        .iter()
        .map(|(number, tasks)| (format!("{number:04}"), *tasks))
        .collect();
    let first = named.iter().take(LARGE.len());
    let first: Vec<_> = first
        .map(|(queue, tasks)| ((*queue).to_owned(), *tasks))
        .collect();
    assert_eq!(first, largest);
    assert_eq!(named.len(), 1000);
    let others = metric(server.http, "corndogs_tasks_in_other_queues").await as i64;
    let sum: i64 = named.iter().map(|(_, tasks)| tasks).sum();
    assert_eq!(sum + others, total);

    let (status, overview) = http_call(server.http, "GetOverview", "", "{}").await;
    assert_eq!(status, 200, "{overview}");
    assert_eq!(overview["waiting"], total.to_string());
    let shown = overview["queues"].as_array().unwrap();
    assert_eq!(shown.len(), 50);
    assert_eq!(shown[0]["queue"], queue(LARGE[0].0));
}

#[tokio::test]
async fn reply_queue_is_monitored_only_by_name() {
    const REPLIES: &str = "shop.caller.corndogs.reply";
    let (server, mut clock) = Server::start_with_clock(|setup| setup).await;
    let mut api = server.api().await;
    for queue in [REPLIES, "shop.reply"] {
        let request = SubmitTaskRequest {
            queue: queue.into(),
            ..Default::default()
        };
        api.submit(request).await.unwrap();
    }
    clock.advance_s(1200);

    let request = r#"{"withIncidents": true}"#;
    let (_, overview) = http_call(server.http, "GetOverview", "", request).await;
    assert_eq!(overview["waiting"], "1");
    assert_eq!(overview["incidents"][0]["queues"][0], "shop.reply");
    assert!(!overview.to_string().contains(REPLIES), "{overview}");
    let (_, text) = http_get(server.http, "/metrics").await.unwrap();
    assert!(text.contains("shop.reply"), "{text}");
    assert!(!text.contains(REPLIES), "{text}");

    let request = format!(r#"{{"queue": "{REPLIES}"}}"#);
    let (_, single) = http_call(server.http, "GetOverview", "", &request).await;
    assert_eq!(single["queues"][0]["waiting"], "1");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_calls_of_the_contract_tell_all() {
    let server = Server::start().await;
    let mut api = server.api().await;
    let total = fill(&mut api).await;
    let mut expected: BTreeMap<String, i64> = (0..QUEUES).map(|at| (queue(at), 1)).collect();
    expected.extend(LARGE.map(|(number, tasks)| (queue(number), tasks)));
    let (mut names, tasks) = api.queues().await.unwrap();
    names.sort();
    assert!(names.iter().eq(expected.keys()), "{} names", names.len());
    assert_eq!(tasks, total);
    assert_eq!(api.queue_counts().await.unwrap(), (expected.clone(), total));
    let all = api.all_counts().await.unwrap();
    let counted = all.into_iter().map(|(queue, counts)| {
        assert_eq!(
            counts.state_counts,
            [("submitted".to_owned(), counts.count)].into()
        );
        (queue, counts.count)
    });
    assert_eq!(counted.collect::<BTreeMap<_, _>>(), expected);
    // A read after a change shows it, however many queues there are.
    for number in 0..20 {
        let request = SubmitTaskRequest {
            queue: queue(number),
            ..Default::default()
        };
        api.submit(request).await.unwrap();
        let now = total + 1 + i64::try_from(number).unwrap();
        assert_eq!(api.queues().await.unwrap().1, now);
        let samples = metrics(server.http).await;
        assert_eq!(samples["corndogs_tasks_total"], now as f64);
    }
}
