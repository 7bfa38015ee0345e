//! The bearer token that is sent to servers that require authentication.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::Error;

/// How often the file is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Adds the token from a file to each call. Without a file, calls carry no token.
#[derive(Clone, Default)]
pub struct Token(Option<Arc<TokenFile>>);

struct TokenFile {
    path: PathBuf,
    newest: Mutex<(Instant, MetadataValue<Ascii>)>,
}

impl Token {
    /// Reads the file.
    ///
    /// # Errors
    /// If the file can't be read, or contains no token.
    pub(crate) fn from_file(path: &Path) -> Result<Self, Error> {
        let token = read_bearer_token(path)
            .map_err(|why| Error::Options(format!("token_file {}: {why}", path.display())))?;
        Ok(Self(Some(Arc::new(TokenFile {
            path: path.to_owned(),
            newest: Mutex::new((Instant::now(), token)),
        }))))
    }
}

impl Token {
    /// Reloads the file immediately, after a rejected call. Returns whether the token has changed, in which case a
    /// retry may succeed.
    pub(crate) fn reload(&self) -> bool {
        let Some(file) = &self.0 else {
            return false;
        };
        let mut newest = file.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(read) = read_bearer_token(&file.path) else {
            return false;
        };
        let is_other = read != newest.1;
        *newest = (Instant::now(), read);
        is_other
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(file) = &self.0 {
            let mut newest = file.newest.lock().unwrap_or_else(PoisonError::into_inner);
            let (looked_at, token) = &mut *newest;
            if looked_at.elapsed() >= RELOAD_INTERVAL {
                *looked_at = Instant::now();
                match read_bearer_token(&file.path) {
                    Ok(changed) => *token = changed,
                    Err(why) => {
                        let path = file.path.display();
                        tracing::warn!(%path, why, "cannot read the token file; using the previous token");
                    }
                }
            }
            request
                .metadata_mut()
                .insert("authorization", token.clone());
        }
        Ok(request)
    }
}

fn read_bearer_token(path: &Path) -> Result<MetadataValue<Ascii>, String> {
    let text = decode_text(std::fs::read(path).map_err(|error| error.to_string())?)?;
    let text = text.trim_start_matches('\u{feff}');
    let lines = text.split(['\r', '\n']).map(str::trim);
    let mut tokens = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let token = tokens.next().filter(|_| tokens.next().is_none());
    // The conversion from a string would reject a token that is not ASCII.
    let value = token.and_then(|token| format!("Bearer {token}").as_bytes().try_into().ok());
    value.ok_or_else(|| "must contain exactly one token".to_owned())
}

/// Decodes a file as UTF-8, or as UTF-16, which Windows may use to save it.
fn decode_text(bytes: Vec<u8>) -> Result<String, String> {
    let wide = |read: fn([u8; 2]) -> u16| {
        let (pairs, _) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(read).collect();
        String::from_utf16(&units).map_err(|error| error.to_string())
    };
    match bytes[..] {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8(bytes).map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_show_the_token_in_the_file() {
        let path = std::env::temp_dir().join(format!("token-{}", crate::Uuid::new_v4()));
        let text = "\u{feff}# the worker's\r\n\r\nsécret\r\n";
        let wide = text.encode_utf16();
        let saved = [
            text.as_bytes().to_vec(),
            text.replace('\n', "").into_bytes(),
            wide.clone().flat_map(u16::to_le_bytes).collect(),
            wide.flat_map(u16::to_be_bytes).collect(),
        ];
        let mut token = Token::default();
        for saved in saved {
            std::fs::write(&path, saved).unwrap();
            token = Token::from_file(&path).unwrap();
            let shown = token.call(Request::new(())).unwrap();
            let shown = shown.metadata().get("authorization").unwrap();
            assert_eq!(shown.as_bytes(), "Bearer sécret".as_bytes());
        }
        std::fs::write(&path, "").unwrap();
        assert!(Token::from_file(&path).is_err());
        // The token that was read earlier remains in use.
        assert!(token.call(Request::new(())).is_ok());
        std::fs::remove_file(&path).unwrap();
    }
}
