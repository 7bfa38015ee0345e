use crate::diagnostics::error_causes::cause_of;
use crate::store::rows::{ErrorDetails, Extras};

#[test]
fn type_and_location_replace_the_text_except_for_its_status_code() {
    for (message, location, cause) in [
        (
            "no address for ann",
            "app.js in ship",
            "Error at app.js in ship",
        ),
        (
            "order 17 has no zip",
            "app.js in ship",
            "Error at app.js in ship",
        ),
        ("", "app.js in bill", "Error at app.js in bill"),
        ("HTTP 404", "app.js in get", "Error 404 at app.js in get"),
        (
            "503 Server Error: busy",
            "app.js in get",
            "Error 503 at app.js in get",
        ),
        (
            "failed",
            "main.3f9a1c2b.js in get",
            "Error at main.*.js in get",
        ),
        ("order 17 has no zip", "", "order * has no zip"),
    ] {
        let details = ErrorDetails {
            error_type: "Error".into(),
            location: location.into(),
            stack_trace: message.into(),
        };
        let extras = Extras {
            last_error: message.into(),
            error_details: Some(Box::new(details)),
            ..Extras::default()
        };
        assert_eq!(cause_of(&extras), cause);
    }
}
