//! The application's logger, and the records of the step `log_record`.

use std::fmt;

use corndogs_client::task_log_writer;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::format::debug_fn;
use tracing_subscriber::fmt::writer::MakeWriterExt;

pub fn init() {
    let fields = debug_fn(|to, field, value| match field.name() {
        "message" => write!(to, "{value:?}"),
        "password" => write!(to, "{field}=***"),
        _ => write!(to, "{field}={value:?}"),
    });
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::INFO)
        .with_ansi(false)
        .with_target(false)
        .fmt_fields(fields.delimited(" "))
        .with_writer(std::io::stderr.and(task_log_writer))
        .init();
}

pub fn record(case: &str) {
    match case {
        "suppressed" => {
            tracing::debug!("hidden");
            log::debug!("hidden");
        }
        "masked" => tracing::info!(password = "hunter2", "signed in"),
        "fields" => tracing::error!(order = 4711, code = "card_expired", "payment declined"),
        _ => tracing::info!(value = ?Unprintable, "odd value"),
    }
}

struct Unprintable;

impl fmt::Debug for Unprintable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Err(fmt::Error)
    }
}
