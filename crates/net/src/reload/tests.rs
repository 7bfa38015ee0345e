use std::fs;
use std::path::Path;

use super::*;

/// The number in a file, which is revoked to 0 if the file is missing or empty.
fn load_number(path: &Path) -> (Arc<Reloadable<u32>>, Option<FileError>) {
    let (origin, path) = ("--file".to_owned(), path.to_owned());
    let file = NamedFile { origin, path };
    let [blamed, watched] = [file.clone(), file.clone()];
    let make = move |contents: &[Vec<u8>]| match std::str::from_utf8(&contents[0]).unwrap() {
        "" => Err(FileError::empty(&blamed, "has no number")),
        text => text
            .parse::<u32>()
            .map_err(|_| FileError::invalid(&blamed, "must be a number")),
    };
    let revoke = move |error: &FileError| error.withdraws(&watched).then_some(0);
    Reloadable::load_revocable("numbers", vec![file], make, |_, _| Ok(()), revoke).unwrap()
}

/// Writes or deletes the file for each step, and checks the value and the failure after one check.
fn check_steps(steps: &[(Option<&str>, u32, bool)]) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("number");
    fs::write(&path, "1").unwrap();
    let (number, _) = load_number(&path);
    for (step, (text, value, has_failed)) in steps.iter().enumerate() {
        match text {
            Some(text) => fs::write(&path, text).unwrap(),
            None => _ = fs::remove_file(&path),
        }
        number.try_refresh();
        assert_eq!(*number.cached(), *value, "step {step}");
        assert_eq!(number.reload_failures(), [(path.clone(), *has_failed)]);
    }
}

#[test]
fn invalid_file_keeps_the_value_and_is_reported_until_it_is_fixed_or_reverted() {
    let invalid = (Some("x"), 1, true);
    check_steps(&[
        invalid,
        invalid,
        (Some("1"), 1, false),
        invalid,
        (Some("2"), 2, false),
    ]);
}

#[test]
fn withdrawn_file_revokes_the_value_until_it_returns() {
    for gone in [None, Some("")] {
        check_steps(&[
            (gone, 1, true),
            (gone, 0, true),
            (Some("x"), 0, true),
            (Some("1"), 1, false),
        ]);
    }
}

#[test]
fn file_that_is_withdrawn_during_one_check_revokes_nothing() {
    for gone in [None, Some("")] {
        check_steps(&[
            (gone, 1, true),
            (Some("1"), 1, false),
            (gone, 1, true),
            (Some("2"), 2, false),
        ]);
    }
}

#[test]
fn file_that_is_missing_at_first_is_loaded_when_it_appears() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("number");
    let (number, problem) = load_number(&path);
    assert!(problem.unwrap().is_not_found());
    assert_eq!(*number.cached(), 0);
    assert_eq!(number.reload_failures(), [(path.clone(), true)]);
    fs::write(&path, "2").unwrap();
    number.try_refresh();
    assert_eq!(*number.cached(), 2);
}
