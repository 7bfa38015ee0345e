use std::fs;

use super::authenticate_remote;
use crate::access::files::{MissingFiles, load_rules};
use crate::access::{AccessDenied, AccessRules, token};
use crate::reload::NamedFile;

fn caller(name: &str, file: &str) -> String {
    format!("[[caller]]\nname = {name:?}\ntoken_files = [{file:?}]\nmay = []\n")
}

/// Loads rules from a directory that contains the file `token`.
fn load(rules: &str, token: &[u8], missing: MissingFiles) -> Result<AccessRules, String> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("token"), token).unwrap();
    let access = NamedFile {
        origin: "--access".to_owned(),
        path: dir.path().join("access.toml"),
    };
    load_rules(&access, rules.as_bytes(), missing)
}

fn error(rules: &str, token: &[u8]) -> String {
    load(rules, token, MissingFiles::Reject).err().unwrap()
}

#[test]
fn each_line_is_a_token_however_the_file_was_saved() {
    let text = "\u{feff}one\r\n# comment\r\n\r\n two \r\n";
    for saved in [
        b"one\ntwo".to_vec(),
        text.as_bytes().to_vec(),
        text.replace('\n', "").into_bytes(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        let rules = load(&caller("a", "token"), &saved, MissingFiles::Reject).unwrap();
        for shown in ["Bearer one", "Bearer two"] {
            let found = authenticate_remote(&rules, Some(shown)).unwrap();
            assert_eq!(found.name(), Some("a"));
        }
        for shown in ["Bearer ", "Bearer # comment", "Bearer three"] {
            assert!(authenticate_remote(&rules, Some(shown)).is_err(), "{shown}");
        }
    }
}

#[test]
fn unusable_files_are_rejected_without_showing_tokens() {
    let one = caller("a", "token");
    let generated = token::generate();
    let foreign = "s3cr3t".repeat(4);
    for (error, expected) in [
        (error(&one, b""), "contains no token"),
        (error(&one, b"\n# s3cr3t\n"), "contains no token"),
        (error(&one, b"s3cr3t\0"), "not plain text"),
        (error(&one, b"sha256:s3cr3t"), "contains a hash"),
        (error(&caller("a", "absent"), b""), "cannot read"),
        (error(&caller("a", &foreign), b""), "not shown"),
        (error(&caller("a", &generated), b""), "list file names"),
        (
            error(&(caller("b", "token") + &one), b"s3cr3t"),
            "already assigned to \"b\"",
        ),
    ] {
        assert!(error.contains(expected), "{error}");
        assert!(error.starts_with("caller \"a\""), "{error}");
        assert!(
            !error.contains("s3cr3t") && !error.contains(&generated),
            "{error}"
        );
    }
}

#[test]
fn unusable_file_grants_nothing_on_a_node_and_other_files_still_apply() {
    let other = format!(
        "[[caller]]\nname = \"b\"\ntokens = [{:?}]\nmay = []\n",
        token::hash("two")
    );
    let secret_like = "s3cr3t".repeat(4);
    for (file, text) in [
        ("absent", "one"),
        (&secret_like, "one"),
        (".", "one"),
        ("token", "# one"),
        ("token", "one\nsha256:0"),
    ] {
        let load = |rules: &str| load(rules, text.as_bytes(), MissingFiles::GrantNothing).unwrap();
        let alone = load(&caller("a", file));
        let denied = authenticate_remote(&alone, Some("Bearer one"));
        assert_eq!(denied, Err(AccessDenied::UnknownToken), "{file}: {text}");
        let reported = alone.by_token_file[0].0.reported_as.to_str().unwrap();
        assert!(!reported.contains("s3cr3t"));
        let both = load(&(caller("a", file) + &other));
        let found = authenticate_remote(&both, Some("Bearer two")).unwrap();
        assert_eq!(found.name(), Some("b"));
    }
}

#[test]
fn caller_may_have_the_same_token_as_a_hash_and_in_a_file() {
    let rules = format!(
        "{}tokens = [{:?}]\n",
        caller("a", "token"),
        token::hash("one")
    );
    assert!(load(&rules, b"one\none\n", MissingFiles::Reject).is_ok());
}

#[test]
fn allowed_missing_files_hide_no_other_error() {
    let issuer = "[[issuer]]\nname = \"i\"\naudience = \"a\"\nkeys = \"absent.json\"\n";
    let absent = caller("a", "absent");
    for rules in [absent.clone(), format!("{issuer}{absent}")] {
        assert!(load(&rules, b"", MissingFiles::Allow).is_ok());
        for (more, expected) in [
            (caller("a", "absent"), "more than once"),
            (caller("b", "token"), "contains a hash"),
        ] {
            let loaded = load(&format!("{rules}{more}"), b"sha256:0", MissingFiles::Allow);
            let error = loaded.err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }
}
