//! Roles, replicated keys and secrets. The crate `tidemill-security` does the cryptography.

use std::fmt;
use std::io::Read;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The name of a server's own user in the audit trail, and as an owner.
pub const LOCAL: &str = "local";

/// The name of a caller without proof.
pub const ANONYMOUS: &str = "anonymous";

pub const SECRET_BYTES_MAX: usize = 64 << 10;

const NAME_BYTES_MAX: usize = 64;

/// A user's rights. Each role includes the roles before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    Viewer,
    Submitter,
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Viewer => "viewer",
            Self::Submitter => "submitter",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut roles = [Self::Viewer, Self::Submitter, Self::Admin].into_iter();
        let role = roles.find(|role| role.to_string().eq_ignore_ascii_case(text.trim()));
        role.ok_or_else(|| format!("unknown role {text:?}; choose viewer, submitter or admin"))
    }
}

/// The SHA-256 of a token's secret or of a public key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

/// Bytes encrypted with `cluster.key`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedBytes(pub Vec<u8>);

/// What a process needs to verify the cluster's members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Trust {
    /// The cluster's name in certificates. Unlike the cluster id, it exists before `cluster init` and survives a restore.
    pub cluster: String,
    /// CA certificates in DER, newest first.
    pub authorities: Vec<Vec<u8>>,
}

/// A cluster's replicated keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// Number of changes so far; 0 before the keys are replicated.
    pub version: u64,
    /// Number of the CA that signs, from 1.
    pub generation: u32,
    pub trust: Trust,
    /// Each recent CA's certificate signed by its predecessor, newest first.
    pub bridges: Vec<Vec<u8>>,
    pub authority_key: EncryptedBytes,
    pub join_secret: EncryptedBytes,
    /// Whether plain connections have been ended. Invariant: never goes back to `false`.
    pub closed: bool,
}

impl Keys {
    /// Tells whether the previous CA is still trusted.
    #[must_use]
    pub fn is_rotating(&self) -> bool {
        self.trust.authorities.len() > 1
    }
}

/// An opened secret. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretValue(pub Vec<u8>);

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Checks the name of a user or a secret.
///
/// # Errors
///
/// Returns the rule for names.
pub fn check_name(name: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._@-".contains(c);
    if name.len() <= NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(allowed)
    {
        return Ok(());
    }
    Err(format!("use up to {NAME_BYTES_MAX} ASCII letters, digits and `._@-`, and begin with a letter or digit"))
}

/// Masks likely credentials in a program's arguments: values after names such as `password`, and passwords in URLs.
#[must_use]
pub fn mask_arguments(arguments: &[String]) -> Vec<String> {
    let previous = std::iter::once("").chain(arguments.iter().map(String::as_str));
    let mask = |(argument, previous): (&String, &str)| {
        if previous.starts_with('-') && !previous.contains('=') && names_credential(previous) {
            return "***".to_owned();
        }
        let mut argument = argument.clone();
        if let Some(password) = url_password(&argument) {
            argument.replace_range(password, "***");
        }
        // A colon also ends a URL's scheme or user.
        let assigns = |at: usize| argument[at..].starts_with('=') || !argument[at..].starts_with(":***@");
        let named =
            argument.match_indices(['=', ':']).find(|(at, _)| names_credential(&argument[..*at]) && assigns(*at));
        named.map_or_else(|| argument.clone(), |(at, _)| format!("{}***", &argument[..=at]))
    };
    arguments.iter().zip(previous).map(mask).collect()
}

/// Masks an option's value if its key names a credential, and otherwise the credentials within the value.
#[must_use]
pub fn mask_option(key: &str, value: &str) -> String {
    if names_credential(key) { "***".to_owned() } else { mask_arguments(&[value.to_owned()]).concat() }
}

fn names_credential(name: &str) -> bool {
    let name = name.trim_end_matches(['"', '\'', ' ']);
    let last_word = name.rsplit(|letter: char| !letter.is_ascii_alphanumeric()).next().unwrap_or_default();
    let tail: Vec<u8> = name.bytes().rev().take(16).filter(u8::is_ascii_alphanumeric).collect();
    let tail: String = tail.iter().rev().map(|byte| char::from(byte.to_ascii_lowercase())).collect();
    let endings = "password passwd passphrase pwd secret token apikey accesskey secretkey privatekey credential credentials \
                   authorization signature accountkey saskey";
    endings.split(' ').any(|word| tail.ends_with(word))
        || ["pass", "sig"].iter().any(|word| word.eq_ignore_ascii_case(last_word))
}

/// Finds the password in `scheme://user:password@host`, or in Go's `user:password@tcp(host)`.
#[must_use]
pub fn url_password(text: &str) -> Option<std::ops::Range<usize>> {
    let start = text.find("://").map(|at| at + 3).or_else(|| text.contains("@tcp(").then_some(0))?;
    let colon = start + text[start..].find([':', '/']).filter(|at| text[start + at..].starts_with(':'))?;
    let rest = &text[colon + 1..];
    let before_path = rest.split('/').next()?;
    // A password may hold a slash. Digits before the slash are a port, though, unless they follow a bucket.
    let is_bucket = ["s3://", "s3a://", "gs://", "az://", "abfs://", "abfss://"]
        .iter()
        .any(|scheme| text[..start].ends_with(scheme));
    let is_port = !is_bucket && before_path.parse::<u16>().is_ok();
    let end = before_path.rfind('@').or_else(|| rest.find('@').filter(|_| !is_port))?;
    Some(colon + 1..colon + 1 + end)
}

/// Tells whether a URL has a password, or a credential in its query.
#[must_use]
pub fn url_has_credentials(text: &str) -> bool {
    let query = text.split_once('?').filter(|(url, _)| url.contains("://")).map_or("", |(_, query)| query);
    url_password(text).is_some() || mask_option("", query) != query
}

/// Reads a secret as editors and `echo` write it, ignoring a byte order mark and one final line break.
///
/// # Errors
/// The input is unreadable, empty, too long or not text.
pub fn read_secret(input: impl Read) -> Result<String, String> {
    let mut bytes: Vec<u8> = Vec::new();
    input.take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() > SECRET_BYTES_MAX {
        return Err(format!("the secret exceeds {SECRET_BYTES_MAX} bytes; check that this is the right file"));
    }
    let whole = secret_text(bytes)?;
    let value = whole.strip_prefix('\u{feff}').unwrap_or(&whole);
    match value.strip_suffix("\r\n").or(value.strip_suffix('\n')).unwrap_or(value) {
        "" => Err("the secret is empty; check its source".to_owned()),
        value => Ok(value.to_owned()),
    }
}

/// Converts a secret to text.
///
/// # Errors
/// The bytes are not UTF-8, or include a zero.
pub fn secret_text(bytes: Vec<u8>) -> Result<String, String> {
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| "the secret is not UTF-8 text; save it as UTF-8, or encode binary data as Base64".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_found_in_each_part_of_a_url() {
        for url in ["s3://K:/a@b", "s3a://K:7/a@b/c", "pg://ann:/a@db", "s3://b/in?AWS_SECRET_ACCESS_KEY=a"] {
            assert!(url_has_credentials(url), "{url}");
        }
        for url in ["s3://b/token=5/in", "s3://b/at/12:00/a@b", "/in/?password=a", "http://h:80/a@b?day=1"] {
            assert!(!url_has_credentials(url), "{url}");
        }
    }

    #[test]
    fn credentials_in_arguments_are_masked_and_other_values_are_not() {
        for (given, shown) in [
            ("--db-Password x in.csv", "--db-Password *** in.csv"),
            ("AZURE_STORAGE_ACCOUNT_KEY=a gs://id:7/a@b", "AZURE_STORAGE_ACCOUNT_KEY=*** gs://id:***@b"),
            ("--api_key=a=b out", "--api_key=*** out"),
            ("pg://ann:p@ss@db:5432/shop", "pg://ann:***@db:5432/shop"),
            ("pg://db:1/a@b?user=ann&password=x", "pg://db:1/a@b?user=ann&password=***"),
            (
                "--pass x --credentials x --private-key x --bypass y",
                "--pass *** --credentials *** --private-key *** --bypass y",
            ),
            ("Authorization:Bearer {\"password\":\"x\"}", "Authorization:*** {\"password\":***"),
            (
                "app:x@tcp(db)/shop s3://b/k?sig=x pg://ann:a/b@db",
                "app:***@tcp(db)/shop s3://b/k?sig=*** pg://ann:***@db",
            ),
            ("--password-file /run/p --tokenizer é secret x", "--password-file /run/p --tokenizer é secret x"),
        ] {
            let given: Vec<String> = given.split(' ').map(str::to_owned).collect();
            assert_eq!(mask_arguments(&given).join(" "), shown);
        }
    }

    #[test]
    fn user_name_cannot_look_like_a_server_a_path_or_a_flag() {
        assert_eq!(check_name("ann.lee@example.org"), Ok(()));
        for name in ["", "coordinator:c1", "a/b", "-a", "@a", "a\n", "аnn", &"a".repeat(65)] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
    }
}
