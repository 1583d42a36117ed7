//! Removes a job's secrets from its failure messages. Those are replicated, and viewers see them.

use std::cmp::Reverse;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tidemill_model::security::url_password;

use super::secrets::Secrets;

/// Shorter values would match ordinary words.
const BYTES_MIN: usize = 4;

const IN_URLS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The forms in which messages quote the secrets, longest first.
#[derive(Clone)]
pub(super) struct SecretMasker(Vec<String>);

impl SecretMasker {
    pub(super) fn new(secrets: &Secrets) -> Self {
        Self::of(secrets.values().map(|value| String::from_utf8_lossy(&value.0).into_owned()))
    }

    fn of(values: impl Iterator<Item = String>) -> Self {
        let mut forms: Vec<String> = Vec::new();
        for value in values {
            let password = url_password(&value).map(|range| &value[range]);
            for part in value.lines().map(str::trim).chain(password).filter(|part| part.len() >= BYTES_MIN) {
                let quoted = format!("{part:?}");
                let encoded = utf8_percent_encode(part, IN_URLS).to_string();
                forms.extend([part.to_owned(), quoted[1..quoted.len() - 1].to_owned(), encoded]);
            }
        }
        forms.sort_by_key(|form| Reverse(form.len()));
        forms.dedup();
        Self(forms)
    }

    pub(super) fn text(&self, text: &mut String) {
        for form in &self.0 {
            if text.contains(form) {
                *text = text.replace(form, "***");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_however_it_is_quoted() {
        let mask = SecretMasker::of(
            ["a\"b c/d", "pg://ann:sesame@db/shop", "line one\nline two", "no"].map(str::to_owned).into_iter(),
        );
        let mut text = r#"a"b c/d, a\"b c/d, a%22b%20c%2Fd, pg://ann:sesame@db/shop, sesame, line two, no"#.to_owned();
        mask.text(&mut text);
        assert_eq!(text, "***, ***, ***, ***, ***, ***, no");
    }
}
