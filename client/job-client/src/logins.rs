//! Stored logins: one token per cluster, newest first.

use std::path::PathBuf;

use tidemill_security::{Token, files};

use super::Error;
use super::from_env::TOKEN_VARIABLE;

/// Returns `None` if the user has no home.
pub fn path() -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?;
    Some(config.join("tidemill/logins"))
}

/// Reads the stored logins.
///
/// # Errors
///
/// When the file is unreadable or damaged.
pub fn load() -> Result<Vec<Token>, tidemill_security::Error> {
    let Some(path) = path().filter(|path| path.exists()) else { return Ok(Vec::new()) };
    let text = files::ascii(&files::read(&path)?);
    let tokens: Result<Vec<Token>, _> = text.split_whitespace().map(Token::parse).collect();
    let reason = "the file is damaged; remove it and run `tidemill login` again".to_owned();
    tokens.map_err(|_| tidemill_security::Error::Content { path, reason })
}

/// Tells whether a login is for any of these addresses.
pub fn serves(token: &Token, coordinators: &[String]) -> bool {
    token.coordinators.iter().any(|known| coordinators.iter().any(|given| given.eq_ignore_ascii_case(known)))
}

/// Returns the token for these addresses, or the newest token if there are no addresses. `None`: connect without TLS.
///
/// # Errors
///
/// When the variable or the stored logins are malformed.
pub fn token_for(coordinators: &[String]) -> Result<Option<Token>, Error> {
    if let Some(text) = std::env::var(TOKEN_VARIABLE).ok().filter(|text| !text.is_empty()) {
        return Token::parse(&text)
            .map(Some)
            .map_err(|error| Error::Refused(format!("cannot use ${TOKEN_VARIABLE}: {error}")));
    }
    let stored = load().map_err(|error| Error::Refused(error.to_string()))?;
    Ok(stored.into_iter().find(|token| coordinators.is_empty() || serves(token, coordinators)))
}
