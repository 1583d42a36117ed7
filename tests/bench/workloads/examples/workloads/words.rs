//! W1: the word count of a text file.

use tidemill::{CsvWriteOptions, Environment, Error, SmolStr};
use tidemill_workloads::options::Options;

pub(crate) fn count(env: &Environment, options: &Options) -> Result<(), Error> {
    let (Some(input), Some(output)) = (&options.input, &options.output) else {
        return Err(Error::Arguments("usage: workloads w1 --input TEXT --output FOLDER".to_owned()));
    };
    let count = env.counter("count");
    env.read_text_file(input)
        .flat_map_into(move |line: String, words| {
            split_words(&line, |word| words.push((word, 1u64)));
            count.add(i64::try_from(words.len()).unwrap_or(i64::MAX));
        })
        .key_by_ref(|pair| &pair.0)
        .sum(|pair| &mut pair.1)
        .write_as_csv_with(output, CsvWriteOptions::default().delimiter(' '));
    Ok(())
}

/// Splits a line into lower-case words: runs of ASCII letters, digits and underscores.
fn split_words(line: &str, mut take: impl FnMut(SmolStr)) {
    let letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    for word in line.as_bytes().split(|byte| !letter(byte)).filter(|word| !word.is_empty()) {
        let mut lower = [0u8; 64];
        match lower.get_mut(..word.len()) {
            Some(lower) => {
                lower.copy_from_slice(word);
                lower.make_ascii_lowercase();
                take(SmolStr::new(str::from_utf8(lower).expect("ASCII letters")));
            }
            None => take(SmolStr::new(String::from_utf8_lossy(word).to_lowercase())),
        }
    }
}
