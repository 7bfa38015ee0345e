//! A payload, as text, from a file or in base64.

use std::fmt::Display;
use std::io::Read;
use std::path::PathBuf;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use clap::Args;
use corndogs_console::CommandError;

/// Base64 with or without padding.
const BASE64_OPTIONAL_PADDING: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The default of the server's `--max-payload`.
const DEFAULT_MAX_PAYLOAD_BYTES: u64 = 1 << 20;
/// The largest message that a server can be configured to accept, in bytes.
const MAX_MESSAGE_BYTES: u64 = 1 << 30;

/// A payload, given in one of three forms.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub struct PayloadFlags {
    /// Payload as text.
    #[arg(long, value_name = "TEXT")]
    payload: Option<String>,
    /// Read the payload from this file; - reads stdin.
    #[arg(long, value_name = "FILE")]
    payload_file: Option<PathBuf>,
    /// Payload encoded in base64.
    #[arg(long, value_name = "BASE64", value_parser = parse_base64)]
    payload_base64: Option<Bytes>,
}

impl PayloadFlags {
    /// Whether a payload is given.
    pub fn is_given(&self) -> bool {
        self.payload.is_some() || self.payload_file.is_some() || self.payload_base64.is_some()
    }

    /// Reads the file, if one is given. `server_limit` is awaited only if the payload exceeds the default limit.
    pub async fn load(
        &mut self,
        server_limit: impl Future<Output = Option<u64>>,
    ) -> Result<(), CommandError> {
        let Some(path) = self.payload_file.take() else {
            return Ok(());
        };
        let mut input = Input::open(path)?;
        if !input.read_up_to(DEFAULT_MAX_PAYLOAD_BYTES)? {
            let limit = server_limit.await.unwrap_or(MAX_MESSAGE_BYTES);
            input.require_at_most(limit)?;
        }
        self.payload_base64 = Some(input.payload.into());
        Ok(())
    }

    /// The payload, if one is given. A file that [`Self::load`] has not read must be within the default limit.
    pub fn read(self) -> Result<Option<Bytes>, CommandError> {
        if let Some(path) = self.payload_file {
            let mut input = Input::open(path)?;
            input.require_at_most(DEFAULT_MAX_PAYLOAD_BYTES)?;
            return Ok(Some(input.payload.into()));
        }
        let text = self.payload.map(Bytes::from);
        Ok(text.or(self.payload_base64))
    }
}

/// A file or stdin, which may be endless.
struct Input {
    path: PathBuf,
    reader: Box<dyn Read + Send>,
    /// 0 unless it is a regular file.
    file_bytes: u64,
    /// What has been read so far.
    payload: Vec<u8>,
}

impl Input {
    fn open(path: PathBuf) -> Result<Self, CommandError> {
        let mut input = Self {
            path,
            reader: Box::new(std::io::stdin()),
            file_bytes: 0,
            payload: Vec::new(),
        };
        if input.path.as_os_str() != "-" {
            let file = std::fs::File::open(&input.path).map_err(|why| input.error(why))?;
            let metadata = file.metadata().ok().filter(std::fs::Metadata::is_file);
            input.file_bytes = metadata.map_or(0, |metadata| metadata.len());
            input.reader = Box::new(file);
        }
        Ok(input)
    }

    /// Reads at most one byte beyond the limit, and returns whether the payload is within it.
    fn read_up_to(&mut self, limit: u64) -> Result<bool, CommandError> {
        if self.file_bytes > limit {
            return Ok(false);
        }
        let left = (limit + 1).saturating_sub(self.payload.len() as u64);
        let read = (&mut self.reader).take(left).read_to_end(&mut self.payload);
        read.map_err(|why| self.error(why))?;
        Ok(self.payload.len() as u64 <= limit)
    }

    fn require_at_most(&mut self, limit: u64) -> Result<(), CommandError> {
        match self.read_up_to(limit)? {
            true => Ok(()),
            // The exit code is the same as if the server had rejected the payload.
            false => Err(CommandError::Failed(format!(
                "--payload-file: {}: the payload must have at most {limit} bytes",
                self.path.display()
            ))),
        }
    }

    fn error(&self, why: impl Display) -> CommandError {
        CommandError::Usage(format!("--payload-file: {}: {why}", self.path.display()))
    }
}

/// Decodes either base64 alphabet, with or without padding. Ignores line breaks, which the `base64` command inserts.
pub(crate) fn parse_base64(text: &str) -> Result<Bytes, String> {
    let letters = text.chars().filter(|letter| !letter.is_whitespace());
    let letters = letters.map(|letter| match letter {
        '-' => '+',
        '_' => '/',
        other => other,
    });
    let text: String = letters.collect();
    let decoded = BASE64_OPTIONAL_PADDING.decode(text.as_bytes());
    decoded.map(Bytes::from).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn load(path: impl Into<PathBuf>, server_limit: Option<u64>) -> Result<usize, String> {
        let mut flags = PayloadFlags {
            payload: None,
            payload_file: Some(path.into()),
            payload_base64: None,
        };
        let loaded = flags.load(async { server_limit }).await;
        loaded.map_err(|error| format!("{error:?}"))?;
        Ok(flags.read().unwrap().unwrap().len())
    }

    #[tokio::test]
    async fn file_may_be_as_large_as_the_servers_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(2 << 20).unwrap();
        assert_eq!(load(file.path(), Some(2 << 20)).await, Ok(2 << 20));
        assert_eq!(load(file.path(), None).await, Ok(2 << 20));
        let why = load(file.path(), Some((2 << 20) - 1)).await.unwrap_err();
        assert!(why.starts_with("Failed("), "{why}");
        assert!(why.contains("at most 2097151 bytes"), "{why}");
    }

    #[test]
    fn oversized_input_is_read_at_most_one_byte_beyond_the_limit() {
        for (file_bytes, read) in [(3 << 30, 0), (0, 101)] {
            let mut input = Input {
                path: "-".into(),
                reader: Box::new(std::io::repeat(7)),
                file_bytes,
                payload: Vec::new(),
            };
            assert!(!input.read_up_to(10).unwrap());
            assert!(input.require_at_most(100).is_err());
            assert_eq!(input.payload.len(), read);
        }
    }
}
