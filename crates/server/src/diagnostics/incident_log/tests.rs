use std::collections::BTreeMap;

use super::history::{MAX_INCIDENTS, MAX_OPEN_OF_KIND};
use super::notices::Event::{self, Opened, Resolved, Updated};
use super::notices::Notice;
use super::*;
use crate::config::MessageFormat::{Discord, GoogleChat, Ntfy, Slack, Teams};
use crate::proto::durable::{Episode, EpisodeCause, IncidentHeader, StoredIncident};
use crate::proto::v1alpha1::{Cause, Incident};

/// A leader that keeps nothing but the stored state between its rounds, which are a minute apart.
#[derive(Default)]
struct Leader {
    header: IncidentHeader,
    stored: BTreeMap<String, StoredIncident>,
    minute: i64,
    is_delivering: bool,
    notices: Vec<Notice>,
}

impl Leader {
    fn log(&self) -> IncidentLog {
        IncidentLog::decode(
            self.header.clone(),
            self.stored.values().cloned().collect(),
            self.now_ns(),
        )
        .unwrap()
    }

    fn now_ns(&self) -> i64 {
        100 * DAY_NS + self.minute * MINUTE_NS
    }

    /// Returns the first event of each message.
    fn observe(&mut self, minutes: i64, observed: &[Entry]) -> Vec<Event> {
        let mut messages = Vec::new();
        for _ in 0..minutes {
            self.minute += 1;
            let (mut log, now_ns) = (self.log(), self.now_ns());
            log.update(observed.to_vec(), |_| true, now_ns);
            log.admit(now_ns);
            log.has_all_failures = true;
            notices::mark_due(&mut log, now_ns);
            if !self.is_delivering {
                let notices = notices::take(&mut log, now_ns);
                messages.extend(notices.first().map(|one| one.event));
                self.notices.extend(notices);
            }
            if let Some(record) = log.changes() {
                self.header = record.header.unwrap();
                self.stored.retain(|id, _| !record.deleted.contains(id));
                self.stored.extend(record.written);
            }
        }
        messages
    }
}

fn entry(kind: &str, queue: impl ToString, tasks: i64) -> Entry {
    Incident {
        kind: kind.into(),
        queues: vec![queue.to_string()],
        tasks,
        ..Incident::default()
    }
    .into()
}

#[test]
fn incident_is_reported_twice_and_kept_at_its_peak_for_a_week() {
    let mut leader = Leader::default();
    assert_eq!(leader.observe(2, &[entry("late", "mail", 90)]), [Opened]);
    let revision = leader.header.revision;
    assert_eq!(leader.observe(9, &[entry("late", "mail", 2)]), []);
    assert_eq!(leader.header.revision, revision);
    assert_eq!(leader.observe(9, &[]), [Resolved]);
    leader.minute += 6 * 24 * 60;
    let one = leader.log().entries.remove(0);
    assert_eq!((one.tasks, one.until - one.since), (90, 11 * MINUTE_NS));
    leader.minute += 24 * 60;
    leader.observe(1, &[]);
    assert!(leader.stored.is_empty());
}

#[test]
fn brief_incident_is_stored_but_not_reported() {
    let mut leader = Leader::default();
    assert_eq!(leader.observe(1, &[entry("late", "mail", 1)]), []);
    assert_eq!(leader.observe(5, &[]), []);
    assert_eq!(leader.stored.len(), 1);
}

#[test]
fn flapping_incident_causes_four_messages() {
    let (mut leader, mut messages) = (Leader::default(), Vec::new());
    for _ in 0..20 {
        messages.extend(leader.observe(3, &[entry("late", "mail", 1)]));
        messages.extend(leader.observe(4, &[]));
    }
    assert_eq!(messages, [Opened, Resolved, Opened]);
    assert_eq!(leader.observe(40, &[]), [Resolved]);
}

/// A schedule that has submitted a task half a minute before the next round, and has skipped a tick since.
fn skipping_after_submit(leader: &Leader) -> [Entry; 1] {
    let mut one = entry("skipped", "mail", 1);
    one.absent_ns = leader.now_ns() + MINUTE_NS / 2;
    one.since = one.absent_ns;
    [one]
}

#[test]
fn problem_with_a_gap_between_all_checks_is_not_reported() {
    let mut leader = Leader::default();
    for _ in 0..20 {
        assert_eq!(leader.observe(1, &skipping_after_submit(&leader)), []);
    }
    let entries = leader.log().entries;
    assert!(matches!(&entries[..], [one] if one.is_minor), "{entries:?}");
}

#[test]
fn reported_problem_is_resolved_by_a_gap_that_no_check_sees() {
    let mut leader = Leader::default();
    assert_eq!(leader.observe(7, &skipping_after_submit(&leader)), [Opened]);
    let messages = (0..20).flat_map(|_| leader.observe(1, &skipping_after_submit(&leader)));
    assert_eq!(messages.collect::<Vec<_>>(), [Resolved]);
}

#[test]
fn flood_is_bounded_and_leaves_room_for_other_kinds() {
    let (mut leader, mut messages) = (Leader::default(), 0);
    for minute in 0..20 {
        let mut observed: Vec<_> = (0..300)
            .map(|at| entry("late", minute * 100 + at, 9))
            .collect();
        observed.push(entry("full", "mail", 1));
        messages += leader.observe(1, &observed).len();
    }
    assert_eq!((messages, leader.stored.len()), (11, MAX_INCIDENTS));
    assert_eq!(
        leader
            .log()
            .entries
            .iter()
            .filter(|one| one.is_open())
            .count(),
        MAX_OPEN_OF_KIND + 1
    );
}

#[test]
fn incident_that_ends_while_the_webhook_is_down_is_still_reported() {
    let mut leader = Leader {
        is_delivering: true,
        ..Leader::default()
    };
    leader.observe(3, &[entry("late", "mail", 1)]);
    leader.observe(3, &[]);
    leader.is_delivering = false;
    assert_eq!(leader.observe(3, &[]), [Resolved]);
}

#[test]
fn backlog_that_becomes_part_of_another_incident_is_not_reported_as_resolved() {
    let mut leader = Leader::default();
    assert_eq!(leader.observe(3, &[entry("late", "mail", 1)]), [Opened]);
    assert_eq!(leader.observe(9, &[entry("paused", "mail", 1)]), [Opened]);
    assert_eq!(leader.observe(3, &[]), [Resolved, Resolved]);
}

#[test]
fn new_cause_and_tenfold_growth_are_reported() {
    let dead = |parts: &[(&str, u64)]| {
        let parts = parts.iter().map(|&(name, tasks)| Part {
            name: name.into(),
            tasks,
        });
        [Entry {
            parts: parts.collect(),
            ..entry("dead", "mail", 1)
        }]
    };
    let mut leader = Leader::default();
    assert_eq!(leader.observe(3, &dead(&[("address", 2)])), [Opened]);
    assert_eq!(leader.observe(3, &dead(&[("address", 19)])), []);
    assert_eq!(leader.observe(3, &dead(&[("address", 20)])), [Updated]);
    assert_eq!(
        leader.observe(3, &dead(&[("database", 1), ("address", 21)])),
        [Updated]
    );
    assert_eq!(leader.observe(3, &dead(&[("address", 21)])), []);
    assert_eq!(
        leader.observe(3, &dead(&[("database", 2), ("address", 21)])),
        [Updated]
    );
}

#[test]
fn growth_is_reported_while_a_flapping_incident_awaits_its_resolution() {
    let mut leader = Leader::default();
    for expected in [&[Opened, Resolved][..], &[Opened]] {
        let mut messages = leader.observe(3, &[entry("late", "mail", 5)]);
        messages.extend(leader.observe(3, &[]));
        assert_eq!(messages, expected);
    }
    assert_eq!(leader.observe(3, &[entry("late", "mail", 500)]), [Updated]);
}

#[test]
fn reported_incident_is_resolved_after_the_clock_is_set_back() {
    let mut leader = Leader::default();
    assert_eq!(leader.observe(3, &[entry("late", "mail", 1)]), [Opened]);
    leader.minute -= 600;
    assert_eq!(leader.observe(3, &[]), [Resolved]);
}

/// Sentences as the detectors compose them, and as earlier versions have stored them.
const QUOTING: [(&str, &str, &str); 6] = [
    (
        "failing",
        "1 task is failing in shx: “+ false --password hunter2”; on worker w",
        "1 task is failing in shx: 1 cause; on worker w",
    ),
    (
        "failing",
        "2 tasks failed in shx: “bad “key” hunter2”; 2 died",
        "2 tasks failed in shx: 1 cause; 2 died",
    ),
    (
        "failing",
        "2 tasks failed in shx: 2 causes; all with imported_error hunter2",
        "2 tasks failed in shx: 2 causes; all with the same imported error",
    ),
    (
        "dead",
        "1 task is dead in shx: “hunter2”",
        "1 task is dead in shx: 1 cause",
    ),
    (
        "late",
        "shx is late by 16 min: its workers decline 2 tasks: bad: hunter2",
        "shx is late by 16 min: its workers decline 2 tasks",
    ),
    (
        "paused",
        "shx is paused (“hunter2”): 1 task is waiting",
        "shx is paused: 1 task is waiting",
    ),
];

fn quoting(kind: &str, text: &str) -> Entry {
    let mut one = entry(kind, "shx", 1).with_key_suffix("hunter2");
    let cause = Cause {
        cause: "hunter2".into(),
        last_error: "hunter2".into(),
        ..Cause::default()
    };
    (one.text, one.causes, one.cause_count) = (text.into(), vec![cause; 2], 2);
    one.parts[0].name = "dead with “hunter2” in shx".into();
    one
}

#[test]
fn no_message_about_a_stored_incident_quotes_an_error() {
    for (kind, text, expected) in QUOTING {
        let mut leader = Leader::default();
        assert_eq!(leader.observe(3, &[quoting(kind, text)]), [Opened]);
        assert_eq!(leader.observe(3, &[]), [Resolved]);
        for format in [Slack, Teams, GoogleChat, Discord, Ntfy] {
            let sender = message::Sender {
                format,
                ..Default::default()
            };
            let body = message::for_notices(&leader.notices, &sender);
            let body = std::str::from_utf8(&body).unwrap();
            assert!(!body.contains("hunter2"), "{body}");
            assert!(body.contains(&format!("{expected}; details: ")), "{body}");
        }
    }
}

#[test]
fn erasure_leaves_no_error_in_a_stored_incident_and_keeps_its_counts() {
    let mut one = quoting(QUOTING[0].0, QUOTING[0].1);
    let causes = [("other", 3), ("hunter2 a", 2), ("hunter2 b", 2)];
    let causes = causes.map(|(cause, failures)| EpisodeCause {
        cause: cause.into(),
        failures,
        ..EpisodeCause::default()
    });
    one.state.episodes.push(Episode {
        causes: causes.into(),
        ..Episode::default()
    });
    one.erase_errors(|cause| cause == "other");
    one.parts.clear();
    assert!(!format!("{one:?}").contains("hunter2"), "{one:?}");
    let causes = one.state.episodes[0].causes.iter();
    let causes: Vec<_> = causes.map(|it| (&*it.cause, it.failures)).collect();
    assert_eq!(causes, [("erased by an operator", 4), ("other", 3)]);
}

#[test]
fn every_format_fits_its_service_and_mentions_nobody() {
    let notice = |_| Notice {
        event: Opened,
        incident: Incident {
            text: "<users/all> <@&1> @everyone <at>all</at> 語".repeat(40),
            ..Incident::default()
        },
        still_dead: 0,
    };
    let (notices, dashboard) = (
        (0..50).map(notice).collect::<Vec<_>>(),
        format!("https://{}", "a".repeat(240)),
    );
    for (format, limit) in [
        (Teams, 28_000),
        (GoogleChat, 4096),
        (Discord, 2000),
        (Ntfy, 4096),
    ] {
        let sender = message::Sender {
            cluster_name: crate::config::ClusterName("n".repeat(64)),
            dashboard: dashboard.clone(),
            format,
            ..Default::default()
        };
        let body = message::for_notices(&notices, &sender);
        let text = std::str::from_utf8(&body).unwrap();
        assert!(
            text.len() <= limit
                && text.contains("Incident since")
                && text.contains("Further incidents"),
            "{text}"
        );
        assert!(
            ["<users", "<@", "@everyone", "<at>"]
                .iter()
                .all(|mention| !text.contains(mention)),
            "{text}"
        );
    }
}

#[test]
fn message_is_bounded_and_contains_no_foreign_markup() {
    let notice = |_| Notice {
        event: Opened,
        incident: Incident {
            text: "`\n<!channel> @here <http://a|b> & ä".repeat(40),
            ..Incident::default()
        },
        still_dead: 0,
    };
    let sender = message::Sender {
        format: Slack,
        ..Default::default()
    };
    let body = message::for_notices(&(0..500).map(notice).collect::<Vec<_>>(), &sender);
    assert!(body.len() < 100_000);
    let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
    let text = body["text"].as_str().unwrap();
    assert!(
        text.len() < 4000 && text.contains("Further incidents: 49"),
        "{text}"
    );
    assert!(text.starts_with(
        "Cluster `00000000`: Incident since 1970-01-01 00:00 UTC: `' &lt;!channel&gt; @\u{200b}here &lt;http:\u{200b}//a|b&gt; &amp; ä"
    ));
    assert_eq!(
        body["omitted"],
        500 - body["incidents"].as_array().unwrap().len()
    );
}
