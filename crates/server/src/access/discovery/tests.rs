//! Tests when keys are downloaded and used, on a simulated clock, and which URLs are followed.

use serde_json::json;

use super::source::KeySource;
use super::state::{KeySet, KeyState};
use super::stored;
use crate::reload::NamedFile;

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;

pub(super) fn key_set(ids: &[&str]) -> String {
    let key = |id| json!({"kty": "OKP", "crv": "Ed25519", "kid": id, "x": "A".repeat(43)});
    json!({"keys": ids.iter().map(key).collect::<Vec<_>>()}).to_string()
}

pub(super) fn source(issuer: &str) -> KeySource {
    KeySource {
        issuer: issuer.to_owned(),
        keys_url: None,
        ca: None,
        token_file: None,
    }
}

/// Downloads if that is due. `published` is `None` while the provider is down.
fn tick(state: &mut KeyState, now_ns: i64, published: Option<&[&str]>) -> bool {
    let is_due = state.begin_download(now_ns);
    if is_due {
        let text = published.map(key_set).ok_or_else(|| "down".to_owned());
        state.finish_download(
            text.and_then(|text| KeySet::parse(text.into(), now_ns)),
            now_ns,
        );
    }
    is_due
}

fn downloaded() -> KeyState {
    let mut state = KeyState::default();
    assert!(tick(&mut state, 0, Some(&["a"])));
    state
}

#[test]
fn downloads_are_hourly_and_bounded_under_a_flood_of_unknown_keys() {
    for (is_flooded, published, expected) in [
        (false, Some(&["a"][..]), 3..=3),
        (true, Some(&["a"]), 175..=183),
        (true, None, 175..=370),
    ] {
        let mut state = downloaded();
        let seconds = (1..=3 * 3600).filter(|second| {
            if is_flooded {
                state.request(Some(second * SECOND), second * SECOND);
            }
            tick(&mut state, second * SECOND, published)
        });
        let count = seconds.count();
        assert!(expected.contains(&count), "{count}");
    }
}

#[test]
fn jwt_is_worth_retrying_only_if_it_is_newer_than_the_last_download() {
    let mut state = downloaded();
    assert!(!state.request(Some(-MINUTE), SECOND));
    assert!(tick(&mut state, SECOND, Some(&["a"])));
    assert!(state.request(Some(5 * SECOND), 5 * SECOND));
    assert!(!state.expects_download(5 * SECOND));
    assert!(tick(&mut state, 61 * SECOND, Some(&["a"])));
    assert!(!state.request(Some(5 * SECOND), 62 * SECOND));
}

#[test]
fn calls_during_a_download_do_not_use_up_the_next_one() {
    let mut state = downloaded();
    state.request(Some(SECOND), SECOND);
    assert!(state.begin_download(SECOND));
    state.request(Some(SECOND), SECOND);
    state.finish_download(KeySet::parse(key_set(&["b"]).into(), SECOND), SECOND);
    assert!(!tick(&mut state, 70 * SECOND, Some(&["b"])));
    state.request(Some(75 * SECOND), 75 * SECOND);
    assert!(tick(&mut state, 75 * SECOND, Some(&["c"])));
}

#[test]
fn keys_outlast_an_outage_for_a_day_and_the_incident_comes_early() {
    let mut state = downloaded();
    for minute in 1..25 * 60 {
        tick(&mut state, minute * MINUTE, None);
        assert_eq!(
            state.keys(minute * MINUTE).is_some(),
            minute < 24 * 60,
            "{minute}"
        );
        assert_eq!(
            state.problem(minute * MINUTE).is_some(),
            minute >= 75,
            "{minute}"
        );
    }
    assert!(
        state
            .problem(25 * HOUR)
            .unwrap()
            .contains("all its JWTs are rejected: down")
    );
    assert!(tick(&mut state, 25 * HOUR, Some(&["b"])));
    assert!(state.keys(25 * HOUR).is_some() && state.problem(25 * HOUR).is_none());
}

#[test]
fn outage_that_blocks_a_new_key_is_reported_after_a_minute() {
    let mut state = downloaded();
    for second in 1..=61 {
        assert!(state.problem(second * SECOND - 1).is_none());
        state.request(Some(SECOND), second * SECOND);
        tick(&mut state, second * SECOND, None);
    }
    assert!(state.problem(61 * SECOND).unwrap().contains("unknown key"));
}

#[test]
fn empty_set_withdraws_the_keys_and_counts_as_a_failure() {
    let mut state = downloaded();
    assert!(tick(&mut state, HOUR, Some(&[])));
    assert!(state.keys(HOUR).is_none() && state.is_failing());
    assert!(tick(&mut state, HOUR + SECOND, Some(&["b"])));
    assert!(state.keys(HOUR + SECOND).is_some());
}

#[test]
fn clock_that_jumps_back_neither_stops_downloads_nor_extends_keys() {
    let mut state = downloaded();
    assert!(tick(&mut state, -48 * HOUR, None));
    assert!(state.keys(-48 * HOUR).is_none());
}

#[test]
fn document_must_name_its_issuer_and_a_secure_url() {
    let remote = "https://login.example/realm/";
    for (issuer, named, jwks_uri, is_accepted) in [
        (remote, remote, "https://keys.example/k?v=1", true),
        (
            remote,
            "https://login.example/realm",
            "https://login.example/k",
            false,
        ),
        (remote, remote, "http://login.example/k", false),
        (remote, remote, "http://127.0.0.1/k", false),
        (remote, remote, "https://localhost/k", false),
        (remote, remote, "https://a:b@login.example/k", false),
        (remote, remote, "file:///k", false),
        (
            "http://[::1]:9",
            "http://[::1]:9",
            "http://localhost:9/k",
            true,
        ),
        (
            "http://[::1]:9",
            "http://[::1]:9",
            "http://localhost.example/k",
            false,
        ),
    ] {
        let (source, text) = (
            source(issuer),
            json!({"issuer": named, "jwks_uri": jwks_uri}),
        );
        let url = source.keys_url_in(text.to_string().as_bytes(), &source.first_url().unwrap());
        assert_eq!(url.is_ok(), is_accepted, "{text}");
    }
    for name in [
        "http://login.example",
        "login.example",
        "https://login.example?a=b",
    ] {
        assert!(source(name).first_url().is_err(), "{name}");
    }
}

#[test]
fn stored_keys_serve_only_their_own_source() {
    let (directory, own) = (tempfile::tempdir().unwrap(), source("https://a.example"));
    let path = stored::path(directory.path(), &own);
    stored::write(
        &path,
        &own,
        &KeySet::parse(key_set(&["a"]).into(), 7).unwrap(),
    )
    .unwrap();
    let text = std::fs::read(path).unwrap();
    assert_eq!(stored::decode(&text, &own).unwrap().downloaded_ns, 7);
    assert!(stored::decode(&text[1..], &own).is_none());
    assert!(stored::decode(&text, &source("https://b.example")).is_none());
    let ca = Some(NamedFile {
        origin: "ca".to_owned(),
        path: directory.path().join("ca"),
    });
    assert!(stored::decode(&text, &KeySource { ca, ..own.clone() }).is_none());
    let keys_url = Some("https://a.example/other".to_owned());
    assert!(stored::decode(&text, &KeySource { keys_url, ..own }).is_none());
}
