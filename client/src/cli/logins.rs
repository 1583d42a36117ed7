//! Stored logins: one token per cluster, newest first.

use std::path::PathBuf;

use tidemill_security::{Token, files};

use super::error::Error;

/// Holds a token that overrides all stored logins.
pub(super) const TOKEN_VARIABLE: &str = "TIDEMILL_TOKEN";

/// Returns `None` if the user has no home.
fn path() -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?;
    Some(config.join("tidemill/logins"))
}

pub(super) fn load() -> Result<Vec<Token>, Error> {
    let Some(path) = path().filter(|path| path.exists()) else { return Ok(Vec::new()) };
    let text = files::ascii(&files::read(&path)?);
    let tokens: Result<Vec<Token>, _> = text.split_whitespace().map(Token::parse).collect();
    let reason = "the file is damaged; remove it and run `tidemill login` again".to_owned();
    Ok(tokens.map_err(|_| tidemill_security::Error::Content { path, reason })?)
}

pub(super) fn save(tokens: &[Token]) -> Result<(), Error> {
    let path = path().ok_or(Error::Usage("cannot store login: $HOME is not set; set it, or use $TIDEMILL_TOKEN"))?;
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    created.map_err(|source| tidemill_security::Error::Io { action: "create", path: path.clone(), source })?;
    let text: String = tokens.iter().map(|token| token.reveal() + "\n").collect();
    Ok(files::write(&path, text.as_bytes())?)
}

/// Tells whether a login is for any of these addresses.
pub(super) fn serves(token: &Token, coordinators: &[String]) -> bool {
    token.coordinators.iter().any(|known| coordinators.iter().any(|given| given.eq_ignore_ascii_case(known)))
}

/// Returns the token for these addresses, or the newest token if there are no addresses. `None`: connect without TLS.
pub(super) fn token_for(coordinators: &[String]) -> Result<Option<Token>, Error> {
    if let Some(text) = std::env::var(TOKEN_VARIABLE).ok().filter(|text| !text.is_empty()) {
        return Token::parse(&text).map(Some).map_err(Error::TokenVariable);
    }
    Ok(load()?.into_iter().find(|token| coordinators.is_empty() || serves(token, coordinators)))
}
