//! Fuzzes cron expressions and time zones from clients: they must be rejected, or produce ticks in order.

use super::calendar::{Calendar, rfc3339};
use corndogs_fuzzing::{Input, InputBuilder, fuzz_target};

fuzz_target!(
    /// An expression, a time zone, and a timestamp.
    calendar,
    1000,
    seeds,
    run
);

/// The longest expression or time zone that clients may send.
const MAX_BYTES: usize = 255;

fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (cron, zone, moment_ns) = (input.text(), input.text(), input.number());
    // The API rejects an empty list, for whose ticks croner would search for a long time.
    let is_empty_list = |field: &str| field.trim_matches(',').is_empty();
    let has_empty_list = cron.split_whitespace().any(is_empty_list);
    if cron.len() > MAX_BYTES || zone.len() > MAX_BYTES || has_empty_list {
        return;
    }
    let Ok(calendar) = Calendar::parse(&cron, &zone) else {
        return;
    };
    rfc3339(moment_ns);
    if let Some(first_ns) = calendar.next_tick_after(moment_ns) {
        assert!(first_ns > moment_ns);
        if let Some(second_ns) = calendar.next_tick_after(first_ns) {
            assert!(second_ns > first_ns, "{cron:?} {zone:?}");
        }
    }
    if let Some(last_ns) = calendar.last_tick_until(moment_ns) {
        assert!(last_ns <= moment_ns);
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let calendars = [
        ("* * * * *", ""),
        ("*/20 * * * * *", "UTC"),
        ("30 6 * * MON-FRI", "Europe/Berlin"),
        ("0 0 29 2 *", "America/New_York"),
        ("0 0 L * *", "Australia/Lord_Howe"),
        ("0 9 * * 5#2", ""),
        ("0 0 15W * *", ""),
        ("@daily", "Asia/Kathmandu"),
        ("@every 1h30m", ""),
        ("@every 2d", "America/Santiago"),
    ];
    calendars
        .map(|(cron, zone)| {
            let mut seed = InputBuilder::default();
            seed.chunk(cron.as_bytes()).chunk(zone.as_bytes());
            seed.number(1_774_746_000_000_000_000);
            seed.bytes()
        })
        .into()
}
