use proptest::prelude::*;

use super::super::{MAX_CAUSE_CHARS, extract_cause};

/// Fragments of error messages, so that random texts trigger the rules.
const FRAGMENTS: &[&str] = &[
    "order",
    " ",
    " ",
    " ",
    "17",
    "4,281.24",
    "EUR",
    "*",
    "'",
    "\"",
    "`",
    "„",
    "“",
    "«",
    "»",
    "(",
    ")",
    "[",
    "]",
    "{",
    "}",
    "<",
    ">",
    "</",
    "=",
    ":",
    ": ",
    ";",
    ",",
    ".",
    "/",
    "\\",
    "\n",
    "\n    at ",
    "\nCaused by: ",
    "Traceback (most recent call last):\n",
    "  File \"/srv/a.py\", line 3, in load\n",
    "KeyError",
    "https://api.shop.example/v1/x?id=3",
    "ann@example.org",
    "/tmp/a b.pdf",
    "10.0.3.7:5432",
    "f994f6e0-d774-4421-92ce-a01bbf98ffa8",
    "Ann",
    "van",
    "Lee",
    "customer",
    "of",
    "GmbH",
    "HTTP/1.1",
    "503",
    "exit code",
    "{\"error\":",
    "\"message\":\"no\"",
    "<fault code=\"3\">",
    "é",
    "見積書",
    "rows",
    "and",
    "\t/a.go:3 +0x1d",
    "main.f(0x1)",
    "panicked at ",
    "thread '",
    "webhook",
    "timed out",
    "disk",
    "-",
    "_",
    "\r\n",
    "\u{0}",
    "%",
    "5.1.1",
    "550",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(corndogs_fuzzing::case_count(800, 4000)))]

    #[test]
    fn any_text_has_a_short_cause(error in any::<String>()) {
        prop_assert!(extract_cause(&error).chars().count() <= MAX_CAUSE_CHARS);
    }

    #[test]
    fn an_error_that_says_something_has_a_short_cause(
        pieces in prop::collection::vec(prop::sample::select(FRAGMENTS), 1..40),
    ) {
        let error = pieces.concat();
        let cause = extract_cause(&error);
        prop_assert!(cause.chars().count() <= MAX_CAUSE_CHARS);
        prop_assert_eq!(cause.is_empty(), error.trim().is_empty());
        prop_assert_eq!(extract_cause(&error), cause);
    }

    #[test]
    fn the_digits_of_an_id_never_matter(a in 10_000_u64.., b in 10_000_u64.., is_hex in any::<bool>()) {
        let text = |id: u64| match is_hex {
            true => format!("cannot load item {id:016x}a1 of the list"),
            false => format!("cannot load item {id} of the list"),
        };
        prop_assert_eq!(extract_cause(&text(a)), extract_cause(&text(b)));
    }
}
