//! Adds the usual synonyms of verbs and flags to every command, so that a word means the same everywhere.

use clap::{Arg, ArgAction, Command};

/// A word, the synonyms that the help shows, and those that it hides. Most hidden ones come from Sidekiq, Celery or BullMQ.
type Synonyms = (
    &'static str,
    &'static [&'static str],
    &'static [&'static str],
);

const VERBS: &[Synonyms] = &[
    ("list", &["ls"], &[]),
    (
        "get",
        &["show", "describe"],
        &[
            "info", "inspect", "status", "result", "stats", "size", "length", "latency",
        ],
    ),
    ("run-now", &[], &["promote"]),
    ("rerun", &[], &["run-again", "resubmit"]),
    ("delete", &["rm"], &["remove"]),
    ("requeue", &[], &["retry", "redrive", "replay"]),
    ("requeue-many", &[], &["retry-many"]),
    ("submit", &["enqueue"], &["add", "create", "push", "call"]),
    (
        "submit-many",
        &[],
        &["submit-bulk", "add-bulk", "push-bulk"],
    ),
    ("cancel", &[], &["delete", "rm", "remove", "revoke"]),
    (
        "purge",
        &["clear"],
        &["flush", "empty", "drain", "obliterate"],
    ),
    ("pause", &[], &["disable"]),
    ("resume", &[], &["unpause", "enable"]),
    ("create", &["add"], &[]),
    ("update", &[], &["edit"]),
    ("set", &[], &["create", "add", "update", "upsert"]),
    ("trigger", &[], &["run-now"]),
    ("counts", &[], &["count"]),
    ("extend", &["heartbeat"], &[]),
];

const FLAGS: &[Synonyms] = &[
    ("current-state", &["state"], &[]),
    ("state", &[], &["status"]),
    ("page-size", &["limit"], &[]),
    ("max", &["limit"], &[]),
    ("max-tasks", &["limit"], &[]),
    ("format", &["output"], &[]),
    ("payload", &[], &["data", "args", "kwargs"]),
    (
        "function",
        &["name"],
        &["type", "task", "class", "job-name", "task-name"],
    ),
    ("metadata", &[], &["meta", "label"]),
    ("keep-result", &[], &["store-result"]),
    ("uuid", &[], &["task-id"]),
    ("not-before", &["at"], &["eta", "run-at"]),
    ("delay", &[], &["in", "countdown"]),
    ("expires-in", &[], &["expires", "ttl"]),
    (
        "unique-key",
        &[],
        &["unique", "dedup-key", "dedup-id", "deduplication-id"],
    ),
    ("max-attempts", &[], &["attempts"]),
    ("max-retries", &[], &["retries", "retry"]),
    (
        "retry-initial",
        &["backoff-delay"],
        &["retry-delay", "retry-backoff"],
    ),
    (
        "retry-cap",
        &[],
        &["backoff-max", "max-backoff", "retry-backoff-max"],
    ),
    ("backoff", &[], &["backoff-type"]),
    ("updated-before", &["older-than"], &[]),
    ("updated-from", &["since"], &[]),
    ("error", &[], &["error-contains"]),
    ("jobs", &["concurrency"], &[]),
    ("max-in-flight", &["concurrency"], &[]),
    ("cron", &[], &["pattern"]),
    ("time-zone", &[], &["timezone", "tz"]),
    ("watch", &["follow"], &[]),
    ("yes", &[], &["force"]),
];

/// Adds each synonym wherever the word has no meaning of its own.
pub fn with_synonyms(command: Command) -> Command {
    let verbs = command.get_subcommands();
    let mut taken: Vec<String> = verbs
        .flat_map(|verb| verb.get_all_aliases().chain([verb.get_name()]))
        .map(str::to_owned)
        .collect();
    let mut claim = |word: &&&str| {
        let is_free = !taken.iter().any(|other| other == **word);
        taken.push((**word).to_owned());
        is_free
    };
    with_flag_synonyms(command).mut_subcommands(|verb| {
        let (_, shown, hidden) = look_up(VERBS, Some(verb.get_name()));
        with_synonyms(verb)
            .visible_aliases(shown.iter().filter(&mut claim).copied())
            .aliases(hidden.iter().filter(&mut claim).copied())
    })
}

fn with_flag_synonyms(command: Command) -> Command {
    // A positional argument takes its word too: `--name` must not set the function of the schedule NAME.
    let longs = command.get_arguments();
    let longs = longs.map(|arg| arg.get_long().unwrap_or(arg.get_id().as_str()));
    let longs: Vec<String> = longs.map(str::to_owned).collect();
    // `backup -o` names a file.
    let is_o_free = command.get_arguments().all(|a| a.get_short() != Some('o'));
    let is_free = |word: &&str| !longs.iter().any(|long| long == word);
    let command = command.mut_args(|arg| {
        let (long, shown, hidden) = look_up(FLAGS, arg.get_long());
        let arg = match long {
            "format" if is_o_free => arg.short('o').default_value_if("json", "true", "json"),
            "format" => arg.default_value_if("json", "true", "json"),
            "yes" => arg.short_alias('f'),
            _ if arg.get_short() == Some('q') => arg.short_alias('Q'),
            _ => arg,
        };
        arg.visible_aliases(shown.iter().copied().filter(is_free))
            .aliases(hidden.iter().copied().filter(is_free))
    });
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
    let json = json.help("Short for --format json");
    match is_free(&"format") {
        true => command,
        false => command.arg(json.hide(true).conflicts_with("format")),
    }
}

fn look_up(table: &[Synonyms], word: Option<&str>) -> Synonyms {
    let synonyms = table.iter().find(|(name, ..)| Some(*name) == word);
    synonyms.copied().unwrap_or_default()
}
