//! Files that are specified by options, and their errors. Each error message identifies the option and the file.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The maximum file size, in bytes. No CA bundle is larger.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// The byte order mark that some editors write at the start of a UTF-8 file.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Converts text saved on Windows (a byte order mark, UTF-16) or classic Mac OS (carriage returns) to UTF-8 with line
/// feeds. Malformed text is not decoded, because replacement characters would corrupt it silently.
pub fn normalize_text(bytes: Vec<u8>) -> Vec<u8> {
    let mut text = match encoding_rs::UTF_8.decode(&bytes) {
        (text, _, false) => text.into_owned().into_bytes(),
        (_, _, true) => bytes
            .strip_prefix(BYTE_ORDER_MARK)
            .unwrap_or(&bytes)
            .to_vec(),
    };
    if !text.contains(&b'\n') {
        let ends = text.iter_mut().filter(|byte| **byte == b'\r');
        ends.for_each(|end| *end = b'\n');
    }
    text
}

/// Reads a text file in UTF-8 or UTF-16.
///
/// # Errors
/// If the file can't be read, or is not valid text.
pub fn read_text(path: &Path) -> io::Result<String> {
    let text = String::from_utf8(normalize_text(std::fs::read(path)?));
    text.map_err(|_| io::Error::other("the file is not valid UTF-8"))
}

/// The trimmed lines of a file that contains a secret, without blank lines and comments (`# …`).
pub fn content_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines.filter(|line| !line.is_empty() && !line.starts_with(b"#"))
}

/// A file, and the option that specified it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedFile {
    /// The option, in the form that an operator would search for: `--tls-cert`,
    /// `environment variable CORNDOGS_TLS_CERT`.
    pub origin: String,
    /// The file's path.
    pub path: PathBuf,
}

impl fmt::Display for NamedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.may_be_secret() {
            true => write!(
                f,
                "{}: bad value (not shown: expected a file name, not the contents of the file)",
                self.origin
            ),
            false => write!(f, "{}: bad value {:?}", self.origin, self.path),
        }
    }
}

impl NamedFile {
    /// Whether the value may be a secret that was given instead of a path. Errors are logged, so they must not show
    /// such a value.
    pub fn may_be_secret(&self) -> bool {
        let text = self.path.to_string_lossy();
        text.len() >= MIN_SECRET_LEN && !text.contains(['/', '.']) && !self.path.exists()
    }

    /// Reads the file's current contents.
    ///
    /// # Errors
    /// If the file can't be read, or is too large.
    pub fn read(&self) -> Result<Vec<u8>, FileError> {
        let read = || {
            let mut bytes = Vec::new();
            File::open(&self.path)?
                .take(MAX_FILE_BYTES + 1)
                .read_to_end(&mut bytes)?;
            if bytes.len() as u64 > MAX_FILE_BYTES {
                return Err(io::Error::other(format!(
                    "the file is larger than {MAX_FILE_BYTES} bytes"
                )));
            }
            Ok(normalize_text(bytes))
        };
        read().map_err(|source| FileError::Read {
            file: self.clone(),
            source,
        })
    }
}

/// Shorter values are not treated as secrets.
const MIN_SECRET_LEN: usize = 20;

/// An error in a configured file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// A file can't be read.
    #[error("{file}: cannot read the file: {source}")]
    Read {
        /// The file.
        file: NamedFile,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file's contents are invalid.
    #[error("{file}: {reason}")]
    Invalid {
        /// The file.
        file: NamedFile,
        /// What was expected.
        reason: String,
    },
    /// A file that grants access lists no credential.
    #[error("{file}: {reason}")]
    Empty {
        /// The file.
        file: NamedFile,
        /// What was expected.
        reason: String,
    },
    /// The key does not match the certificate.
    #[error("{key}: the key does not match the certificate in {:?} ({})", cert.path, cert.origin)]
    Mismatch {
        /// The certificate's file.
        cert: NamedFile,
        /// The key's file.
        key: NamedFile,
    },
}

impl FileError {
    /// Creates the error for a file with invalid contents.
    pub fn invalid(file: &NamedFile, reason: impl Into<String>) -> Self {
        Self::Invalid {
            file: file.clone(),
            reason: reason.into(),
        }
    }

    /// Creates the error for a file that lists no credential.
    pub fn empty(file: &NamedFile, reason: impl Into<String>) -> Self {
        Self::Empty {
            file: file.clone(),
            reason: reason.into(),
        }
    }

    /// Whether this file was deleted or emptied, which withdraws the credentials in it.
    pub fn withdraws(&self, withdrawn: &NamedFile) -> bool {
        match self {
            Self::Read { file, .. } => file == withdrawn && self.is_not_found(),
            Self::Empty { file, .. } => file == withdrawn,
            _ => false,
        }
    }

    /// Whether the problem is that a file doesn't exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Read { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_in_place_of_its_file_is_not_shown() {
        let told = |path: &str| {
            let (origin, path) = ("--token-file".to_owned(), path.into());
            NamedFile { origin, path }.read().unwrap_err().to_string()
        };
        let secret = "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQ";
        assert!(!told(secret).contains(secret) && told(secret).contains("--token-file"));
        for path in ["token", "/etc/corndogs/a-token-of-some-length"] {
            assert!(told(path).contains(path));
        }
    }

    #[test]
    fn marked_and_utf_16_files_are_read_like_plain_ones() {
        let text = "größe ✓ 😀\r\n";
        let units: Vec<u16> = std::iter::once(0xfeff).chain(text.encode_utf16()).collect();
        let little = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        let file = tempfile::NamedTempFile::new().unwrap();
        let marked = [BYTE_ORDER_MARK, text.as_bytes()].concat();
        for bytes in [little, big, marked, text.into()] {
            std::fs::write(file.path(), &bytes).unwrap();
            assert_eq!(read_text(file.path()).unwrap(), text);
        }
        for malformed in [&b"\xff\xfe\x00\xd8"[..], b"gr\xfc\xdfe"] {
            std::fs::write(file.path(), malformed).unwrap();
            let error = read_text(file.path()).unwrap_err().to_string();
            assert!(error.contains("UTF-8"), "{error}");
        }
    }
}
