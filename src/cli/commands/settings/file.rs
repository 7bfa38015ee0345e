//! Reads and parses a settings file, and reports mistakes with their lines.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, Read};
use std::path::Path;

use clap::{Args, FromArgMatches};
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use toml::de::{DeTable, DeValue};
use toml_parser::lexer::TokenKind;

use super::flag_table::{FlagTable, KeyOffsets, Problem, STAGE, fold, is_stage_key, stage_header};
use super::objects::{Id, Kind};
use super::writes::Write;
use crate::cli::commands::limit::LimitFlags;
use crate::cli::commands::queue::{QueueFlags, SharedFlags, StageFlags, stage_request};
use crate::cli::commands::schedule::ScheduleFlags;
use crate::config::toml_text;
use crate::proto::v1alpha1::{Limit, RateLimit, Schedule, SetQueueRequest};
use crate::reload::normalize_text;

pub const MAX_FILE_BYTES: usize = 32 << 20;
/// As many as a cluster can have: 10,000 queues with settings, 1,000 limits and 10,000 schedules.
const MAX_OBJECTS: usize = 21_000;
/// No object needs more tables and lists than this, and the parser needs over a kilobyte for each table.
const MAX_TABLES_PER_OBJECT: usize = 12;
const MAX_REPORTED_PROBLEMS: usize = 20;
/// Longer lines of an error message are truncated, because they quote the file.
const MAX_MESSAGE_CHARS: usize = 500;
const DECLARED_TWICE: &str = "is declared twice; remove one";
const UNNAMED_STAGE: &str =
    "must be a table; name the stage in the header, as in [queue.NAME.stage.STATE]";

#[derive(Args)]
struct QueueTable {
    name: String,
    #[command(flatten)]
    shared: SharedFlags,
    #[command(flatten)]
    own: QueueFlags,
}

impl QueueTable {
    /// `max-claims-per-s` is the queue's rate limit. Beside a different one it is an ordinary limit, the same that the server
    /// creates for such a queue when the cluster reaches version 11.
    fn into_objects(self) -> Result<(SetQueueRequest, Option<Limit>), CommandError> {
        let mut request = self.own.into_request(self.name, &self.shared, None)?;
        let Some(amount @ 1..) = request.max_claims_per_s.take() else {
            return Ok((request, None));
        };
        let rate = RateLimit { amount, per: 1 };
        if request
            .rate_limit
            .is_none_or(|other| other.amount == 0 || other == rate)
        {
            request.rate_limit = Some(rate);
            return Ok((request, None));
        }
        let second = Limit {
            name: format!("{}-claims-per-second", request.queue),
            queues: vec![request.queue.clone()],
            amount: Some(amount),
            per: 1,
            ..Limit::default()
        };
        Ok((request, Some(second)))
    }
}

#[derive(Args)]
struct StageTable {
    name: String,
    #[command(flatten)]
    shared: SharedFlags,
    #[command(flatten)]
    own: StageFlags,
}

/// The additional keys preserve the retry defaults with which client libraries create schedules.
#[derive(Args)]
struct ScheduleTable {
    #[command(flatten)]
    schedule: ScheduleFlags,
    #[arg(long)]
    queue_max_attempts: bool,
    #[arg(long)]
    queue_retry_backoff: bool,
}

impl ScheduleTable {
    fn into_schedule(self) -> Result<Schedule, CommandError> {
        let request = self.schedule.into_request()?;
        let mut task = request.task.unwrap_or_default();
        if self.queue_max_attempts {
            task.queue_max_attempts = Some(true);
        }
        if self.queue_retry_backoff {
            task.queue_retry_backoff = Some(true);
        }
        Ok(Schedule {
            name: request.name,
            cron: request.cron,
            time_zone: request.time_zone,
            paused: request.paused,
            missed: request.missed,
            task: Some(task),
            ..Schedule::default()
        })
    }
}

#[derive(Default)]
pub struct SettingsFile {
    name: String,
    text: String,
    /// The offsets of each object's header and keys.
    offsets: BTreeMap<Id, (usize, KeyOffsets)>,
    /// The same for each stage, by queue and stage.
    stage_offsets: BTreeMap<(String, String), (usize, KeyOffsets)>,
    /// A request for each queue, and then one for each of their stages.
    pub queues: Vec<SetQueueRequest>,
    pub limits: Vec<Limit>,
    pub schedules: Vec<Schedule>,
}

impl SettingsFile {
    pub fn read(path: &Path) -> Result<Self, CommandError> {
        let (name, input): (_, io::Result<Box<dyn Read>>) = match path.as_os_str() == "-" {
            true => ("stdin".to_owned(), Ok(Box::new(io::stdin()))),
            false => (
                escape_control(&path.to_string_lossy()),
                std::fs::File::open(path).map(|file| Box::new(file) as _),
            ),
        };
        let mut bytes = Vec::new();
        let read = input.and_then(|input| {
            input
                .take(MAX_FILE_BYTES as u64 + 1)
                .read_to_end(&mut bytes)
        });
        read.map_err(|error| CommandError::Usage(format!("cannot read {name}: {error}")))?;
        Self::parse(&name, bytes)
    }

    pub fn parse(name: &str, bytes: Vec<u8>) -> Result<Self, CommandError> {
        let invalid = |why: String| {
            CommandError::Usage(format!("{name} is invalid; nothing was done\n{why}"))
        };
        let text = decode(bytes).map_err(invalid)?;
        let too_many = || {
            invalid(format!(
                "it has more than {MAX_OBJECTS} queues, limits and schedules, which is the most that a cluster can have"
            ))
        };
        if estimate_tables(&text) > MAX_OBJECTS * MAX_TABLES_PER_OBJECT {
            return Err(too_many());
        }
        let sections = DeTable::parse(&text).map_err(|_| invalid(describe_syntax_error(&text)))?;
        let sections = sections.into_inner();
        let tables = sections
            .values()
            .filter_map(|section| section.get_ref().as_table());
        if tables.map(DeTable::len).sum::<usize>() > MAX_OBJECTS {
            return Err(too_many());
        }
        let (mut file, mut problems) = (Self::default(), Vec::new());
        for (key, section) in &sections {
            let (key, at) = (key.get_ref(), key.span().start);
            let mut kinds = [Kind::Queue, Kind::Limit, Kind::Schedule].into_iter();
            let kind = kinds.find(|kind| fold(key).trim_end_matches('s') == kind.name());
            match kind.zip(section.get_ref().as_table()) {
                Some((kind, tables)) => file.add_section(kind, tables, &mut problems),
                None => {
                    let expected = "a table [queue.NAME], [limit.NAME] or [schedule.NAME]";
                    problems.push((at, format!("{}: expected {expected}", escape_name(key))));
                }
            }
        }
        drop(sections);
        (file.name, file.text) = (name.to_owned(), text);
        file.reject(problems)?;
        Ok(file)
    }

    fn add_section(&mut self, kind: Kind, tables: &DeTable, problems: &mut Vec<Problem>) {
        match kind {
            Kind::Queue => {
                let parser = FlagTable::new::<QueueTable>(kind.name())
                    .with_misplaced::<StageFlags>(
                        "is a setting of a stage; move it to a table [queue.NAME.stage.STATE]",
                    );
                let convert = QueueTable::into_objects;
                let queues = self.parse_section((kind, parser), tables, convert, problems);
                for (queue, limit) in queues {
                    let added = limit.map(|limit| self.add_implied_limit(&queue.queue, limit));
                    problems.extend(added.and_then(Result::err));
                    self.queues.push(queue);
                }
                self.add_stages(tables, problems);
            }
            Kind::Limit => {
                let parser = FlagTable::new::<LimitFlags>(kind.name());
                let convert = LimitFlags::into_limit;
                let limits = self.parse_section((kind, parser), tables, convert, problems);
                self.limits.extend(limits);
            }
            Kind::Schedule => {
                let parser = FlagTable::new::<ScheduleTable>(kind.name());
                let convert = ScheduleTable::into_schedule;
                let new = self.parse_section((kind, parser), tables, convert, problems);
                self.schedules.extend(new);
            }
        }
    }

    fn add_implied_limit(&mut self, queue: &str, limit: Limit) -> Result<(), Problem> {
        let (id, queue) = (Kind::Limit.id(&limit.name), Kind::Queue.id(queue));
        if self.names(&id) {
            return Err(self.problem(
                &queue,
                &format!("max-claims-per-s: repeats {id}; remove one"),
            ));
        }
        let at = self.offsets.get(&queue).map_or(0, |(at, _)| *at);
        self.offsets.insert(id, (at, KeyOffsets::new()));
        self.limits.push(limit);
        Ok(())
    }

    fn add_stages(&mut self, queues: &DeTable, problems: &mut Vec<Problem>) {
        let mut parser = FlagTable::new::<StageTable>(STAGE).with_misplaced::<QueueFlags>(
            "is a setting of the whole queue; move it to the queue's table",
        );
        for (queue, keys) in queues {
            let queue: &str = queue.get_ref();
            let keys = keys.get_ref().as_table().into_iter().flatten();
            for (key, stages) in keys.filter(|(key, _)| is_stage_key(key.get_ref())) {
                let Some(stages) = stages.get_ref().as_table() else {
                    let id = Kind::Queue.id(queue);
                    problems.push((key.span().start, format!("{id} {STAGE}: {UNNAMED_STAGE}")));
                    continue;
                };
                for (stage, table) in stages {
                    if problems.len() > MAX_REPORTED_PROBLEMS {
                        return;
                    }
                    let header: (&str, usize) = (stage.get_ref(), stage.span().start);
                    let added = self.add_stage(&mut parser, queue, header, table.get_ref());
                    problems.extend(added.err());
                }
            }
        }
    }

    fn add_stage(
        &mut self,
        parser: &mut FlagTable,
        queue: &str,
        (stage, at): (&str, usize),
        table: &DeValue,
    ) -> Result<(), Problem> {
        let (header, key) = (
            stage_header(queue, stage),
            (queue.to_owned(), stage.to_owned()),
        );
        let parsed = match table.as_table() {
            _ if self.stage_offsets.contains_key(&key) => Err((at, DECLARED_TWICE.to_owned())),
            Some(table) => parser.parse::<StageTable>((stage, at), table),
            None => Err((at, UNNAMED_STAGE.to_owned())),
        };
        let (flags, offsets) = parsed.map_err(|(at, why)| (at, format!("{header} {why}")))?;
        let offsets = (at, offsets);
        let change = flags.own.into_change(flags.name, &flags.shared, None);
        let change =
            change.map_err(|error| locate(&header, Some(&offsets), &in_file_terms(error)))?;
        self.stage_offsets.insert(key, offsets);
        self.queues.push(stage_request(queue, change));
        Ok(())
    }

    fn parse_section<F: Args + FromArgMatches, T>(
        &mut self,
        (kind, mut parser): (Kind, FlagTable),
        tables: &DeTable,
        convert: fn(F) -> Result<T, CommandError>,
        problems: &mut Vec<Problem>,
    ) -> Vec<T> {
        let mut objects = Vec::new();
        for (name, table) in tables {
            if problems.len() > MAX_REPORTED_PROBLEMS {
                break;
            }
            let (id, at) = (kind.id(name.get_ref()), name.span().start);
            let parsed = match table.get_ref().as_table() {
                _ if self.offsets.contains_key(&id) => Err((at, DECLARED_TWICE.to_owned())),
                Some(table) => parser.parse((&id.name, at), table),
                None => Err((
                    at,
                    format!(
                        "must be a table; name the {0} in the header, as in [{0}.NAME]",
                        kind.name()
                    ),
                )),
            };
            let (flags, offsets) = match parsed {
                Ok(parsed) => parsed,
                Err((at, why)) => {
                    problems.push((at, format!("{id} {why}")));
                    continue;
                }
            };
            self.offsets.insert(id.clone(), (at, offsets));
            match convert(flags) {
                Ok(object) => objects.push(object),
                Err(error) => problems.push(self.problem(&id, &in_file_terms(error))),
            }
        }
        objects
    }

    pub fn ids(&self) -> impl Iterator<Item = &Id> {
        self.offsets.keys()
    }

    pub fn names(&self, id: &Id) -> bool {
        self.offsets.contains_key(id)
    }

    pub fn has_key(&self, id: &Id, key: &str) -> bool {
        self.offsets
            .get(id)
            .is_some_and(|(_, keys)| keys.contains_key(key))
    }

    /// Locates a rejection in an object's table.
    pub fn problem(&self, id: &Id, rejection: &str) -> Problem {
        locate(&id.to_string(), self.offsets.get(id), rejection)
    }

    /// Locates the rejection of a write, which may concern a stage.
    pub fn write_problem(&self, id: &Id, write: &Write, rejection: &str) -> Problem {
        let stage = match write {
            Write::Queue(request) => request.stage.as_ref(),
            _ => None,
        };
        let Some(change) = stage else {
            return self.problem(id, rejection);
        };
        let key = (id.name.clone(), change.stage.clone());
        let header = stage_header(&id.name, &change.stage);
        locate(&header, self.stage_offsets.get(&key), rejection)
    }

    /// Fails if there are problems.
    pub fn reject(&self, mut problems: Vec<Problem>) -> Result<(), CommandError> {
        if problems.is_empty() {
            return Ok(());
        }
        problems.sort();
        let mut message = format!("{} is invalid; nothing was done", self.name);
        for (at, why) in problems.iter().take(MAX_REPORTED_PROBLEMS) {
            let line = self.text.as_bytes().get(..*at).map(line_after);
            let line = line
                .map(|line| format!("line {line}: "))
                .unwrap_or_default();
            _ = write!(message, "\n{line}{why:.MAX_MESSAGE_CHARS$}");
        }
        if problems.len() > MAX_REPORTED_PROBLEMS {
            message.push_str("\nand more");
        }
        Err(CommandError::Usage(message))
    }
}

/// Locates a rejection, which starts with a key or with a field of the protocol, as in `task.queue: too long`.
fn locate(header: &str, offsets: Option<&(usize, KeyOffsets)>, rejection: &str) -> Problem {
    let Some((header_at, keys)) = offsets else {
        return (usize::MAX, format!("{header} {rejection}"));
    };
    let (field, why) = rejection.split_once(": ").unwrap_or(("", rejection));
    let (name, entry) = field.split_at(field.find('[').unwrap_or(field.len()));
    let name = name.replace("stage.claim", "default_claim");
    let name = fold(&name.replace("amounts", "for").replace("backoff.", ""));
    let named = keys.iter().filter(|(key, _)| name.contains(&fold(key)));
    match named.max_by_key(|(key, _)| key.len()) {
        Some((key, at)) => (*at, format!("{header} {key}{entry}: {why}")),
        None => (*header_at, format!("{header} {rejection}")),
    }
}

/// Turns an error about flags into one line about keys.
fn in_file_terms((CommandError::Usage(why) | CommandError::Failed(why)): CommandError) -> String {
    why.replace("--", "").replace("\nhint:", ";")
}

/// Counts the tables and lists without building them. Neighboring keys such as `for.a` and `for.b` share one.
fn estimate_tables(text: &str) -> usize {
    let (mut tables, mut word, mut last_prefix) = (0, "", "");
    // `None` in a value, whose dots are those of numbers.
    let mut dots = Some(0);
    for token in toml_parser::Source::new(text).lex() {
        match (token.kind(), dots) {
            (TokenKind::LeftSquareBracket, _) => tables += 1,
            (TokenKind::LeftCurlyBracket, _) => (tables, dots) = (tables + 1, Some(0)),
            (TokenKind::Equals, _) => dots = None,
            (TokenKind::Newline | TokenKind::Comma, _) => dots = Some(0),
            (TokenKind::Dot, Some(count)) => {
                tables += usize::from(count > 0 || word != last_prefix);
                (last_prefix, dots) = (word, Some(count + 1));
            }
            (TokenKind::Dot | TokenKind::Whitespace, _) => {}
            _ => word = &text[token.span().start()..token.span().end()],
        }
    }
    tables
}

fn line_after(before: &[u8]) -> usize {
    before.split(|byte| *byte == b'\n').count()
}

/// Line endings are normalized, so that a multi-line payload doesn't depend on the checkout.
fn decode(bytes: Vec<u8>) -> Result<String, String> {
    if bytes.len() > MAX_FILE_BYTES {
        let limit = MAX_FILE_BYTES >> 20;
        return Err(format!(
            "it is larger than {limit} MiB; split it into several files"
        ));
    }
    let bytes = normalize_text(bytes);
    let invalid_at = match (
        str::from_utf8(&bytes),
        bytes.iter().position(|byte| *byte == 0),
    ) {
        (Ok(text), None) => return Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n")),
        (_, Some(at)) => at,
        (Err(error), _) => error.valid_up_to(),
    };
    let line = line_after(&bytes[..invalid_at]);
    Err(format!(
        "line {line}: the encoding is neither UTF-8, nor UTF-16 with a byte order mark; save the file as UTF-8"
    ))
}

fn describe_syntax_error(text: &str) -> String {
    let error = toml_text::parse::<toml::Table>(text)
        .err()
        .unwrap_or_default();
    let mut message = String::new();
    for line in error.lines() {
        _ = writeln!(
            message,
            "{}",
            escape_control(&format!("{line:.MAX_MESSAGE_CHARS$}"))
        );
    }
    message
        + "hint: the file is TOML, where text and durations need quotes, as in retention = \"7d\""
}
