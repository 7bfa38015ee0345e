//! The token with which client commands authenticate to the server.

use std::path::PathBuf;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::token::TokenInterceptor;

use crate::reload::{FileError, NamedFile, Reloadable, content_lines};

const TOKEN_FILE_ENV_VAR: &str = "CORNDOGS_TOKEN_FILE";

/// The flag of every client command for servers that require authentication.
#[derive(Debug, Args)]
pub struct TokenFlag {
    /// Authenticate with the token in this file [default: the environment variable CORNDOGS_TOKEN_FILE, else none].
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
}

impl TokenFlag {
    /// The flag, if it was given.
    pub fn to_arg(&self) -> Option<(&'static str, String)> {
        let file = self.token_file.as_ref()?;
        Some(("--token-file", file.display().to_string()))
    }

    /// Loads the token that is sent with each call.
    pub fn load_token(&self) -> Result<TokenInterceptor, CommandError> {
        let variable = std::env::var_os(TOKEN_FILE_ENV_VAR).filter(|value| !value.is_empty());
        let named = match (&self.token_file, variable) {
            (Some(path), _) => ("--token-file".to_owned(), path.clone()),
            (None, Some(path)) => (
                format!("environment variable {TOKEN_FILE_ENV_VAR}"),
                path.into(),
            ),
            (None, None) => return Ok(TokenInterceptor(None)),
        };
        let (origin, path) = named;
        let file = NamedFile { origin, path };
        let blamed = file.clone();
        let loaded = Reloadable::load("tokens", vec![file], move |contents| {
            let mut tokens = contents.iter().flat_map(|text| content_lines(text));
            let token = tokens.next().filter(|_| tokens.next().is_none());
            let token = token.and_then(|token| std::str::from_utf8(token).ok());
            let value =
                token.and_then(|token| format!("Bearer {token}").as_bytes().try_into().ok());
            value.ok_or_else(|| FileError::invalid(&blamed, "must contain exactly one token"))
        });
        let loaded = loaded.map_err(|error| CommandError::Usage(error.to_string()))?;
        Ok(TokenInterceptor(Some(loaded)))
    }
}
