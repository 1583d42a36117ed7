//! Tokens for users and joining machines: one line that holds addresses, the CA and a secret.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use http::HeaderValue;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tidemill_model::security::Trust;

use crate::{Error, digest, files, random};

const PREFIX: &str = "tidemill1.";

/// The checksum distinguishes a badly copied token from a refused token.
const CHECKSUM_BYTES: usize = 4;

const RANDOM_BYTES: usize = 32;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Client addresses of the coordinators. Empty if they were unknown when the token was created.
    pub coordinators: Vec<String>,
    /// The holder verifies a coordinator against this before it sends the secret.
    pub trust: Trust,
    pub secret: Vec<u8>,
}

impl Token {
    /// Creates a user's secret that is valid until a Unix time, or forever. The time is part of the secret, so the
    /// stored digest protects it.
    pub fn new_secret(expires: Option<Duration>) -> Vec<u8> {
        random::<RANDOM_BYTES>()
            .into_iter()
            .chain(expires.into_iter().flat_map(|end| end.as_secs().to_be_bytes()))
            .collect()
    }

    /// Returns the Unix time at which a user's token expires, or `None` if it does not.
    pub fn expires(&self) -> Option<Duration> {
        Some(Duration::from_secs(u64::from_be_bytes(self.secret.get(RANDOM_BYTES..)?.try_into().ok()?)))
    }

    /// Parses a token. Ignores white space and quotes, which mail programs and shells add.
    ///
    /// # Errors
    ///
    /// Fails if `text` is not exactly one whole token.
    pub fn parse(text: &str) -> Result<Self, Error> {
        from_line(PREFIX, text)
    }

    /// # Errors
    ///
    /// Fails if the file is unreadable or does not hold exactly one token.
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::parse(&files::ascii(&files::read(path)?)).map_err(|error| Error::content(path, error))
    }

    /// Returns the token's line, including the secret.
    pub fn reveal(&self) -> String {
        to_line(PREFIX, self)
    }

    /// Returns the `authorization` header. It omits what the server already knows.
    pub fn bearer(&self) -> HeaderValue {
        let bare = Self { coordinators: Vec::new(), trust: Trust::default(), secret: self.secret.clone() };
        let mut value = HeaderValue::try_from(format!("Bearer {}", bare.reveal())).expect("a token is printable ASCII");
        value.set_sensitive(true);
        value
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("coordinators", &self.coordinators).finish_non_exhaustive()
    }
}

pub(crate) fn to_line(prefix: &str, value: &impl Serialize) -> String {
    let body = files::encode(value);
    format!("{prefix}{}", BASE64_URL_SAFE_NO_PAD.encode([&digest(&body).0[..CHECKSUM_BYTES], &body].concat()))
}

pub(crate) fn from_line<T: DeserializeOwned>(prefix: &str, text: &str) -> Result<T, Error> {
    let line: String = text.chars().filter(|c| !c.is_whitespace() && !matches!(c, '"' | '\'')).collect();
    if line.is_empty() {
        return Err(Error::Token("the text is empty"));
    }
    if line.matches(prefix).count() > 1 {
        return Err(Error::Token("the text holds several tokens"));
    }
    let encoded = line.strip_prefix(prefix).ok_or(Error::Token("the text does not begin with a token"))?;
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(encoded).unwrap_or_default();
    let whole = bytes.split_at_checked(CHECKSUM_BYTES).filter(|(sum, body)| digest(body).0.starts_with(sum));
    whole.and_then(|(_, body)| files::decode(body)).ok_or(Error::Token("the token is incomplete or changed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "tidemill1.CdWfEAEBB2MxOjYxMjMEdGlkZQEDAQIDBAcHBwc";

    fn token() -> Token {
        let trust = Trust { cluster: "tide".to_owned(), authorities: vec![vec![1, 2, 3]] };
        Token { coordinators: vec!["c1:6123".to_owned()], trust, secret: vec![7; 4] }
    }

    #[test]
    fn token_file_tolerates_encodings_and_whitespace() {
        assert_eq!(token().reveal(), LINE, "users have stored tokens of this format");
        let wrapped = format!("\u{feff}\r\n  \"{}\r\n{}\"\r\n\r\n", &LINE[..20], &LINE[20..]);
        let little: Vec<u8> = wrapped.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = wrapped.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [wrapped.into_bytes(), little, big] {
            assert_eq!(Token::parse(&files::ascii(&bytes)).unwrap(), token());
        }
        assert!(Token::parse(&format!("{LINE}\n{LINE}")).unwrap_err().to_string().contains("several"));
    }

    #[test]
    fn a_shortened_or_mistyped_token_is_refused() {
        let mut random = fastrand::Rng::with_seed(1);
        for index in 0..LINE.len() {
            assert!(Token::parse(&LINE[..index]).is_err());
            let changed = format!("{}{}{}", &LINE[..index], random.alphanumeric(), &LINE[index + 1..]);
            assert_eq!(Token::parse(&changed).is_ok(), changed == LINE, "{changed}");
        }
    }
}
