mod bodies;
mod locations;
mod masking;
mod properties;
mod stack_traces;

use super::extract_cause;

/// Asserts the cause that is extracted from each error.
fn assert_causes(table: &[(&str, &str)]) {
    for (error, cause) in table {
        assert_eq!(extract_cause(error), *cause, "of {error:?}");
    }
}

/// Asserts that the errors share one cause, and that it is not masked entirely.
fn assert_same_cause(errors: &[&str]) {
    for error in errors {
        assert_eq!(extract_cause(error), extract_cause(errors[0]));
        assert!(extract_cause(error).contains(char::is_alphabetic));
    }
}

/// Checks that errors have different causes.
fn assert_distinct_causes(errors: &[&str]) {
    for (at, error) in errors.iter().enumerate() {
        for other in &errors[..at] {
            assert_ne!(extract_cause(error), extract_cause(other));
        }
    }
}
