//! Tokenizer for the named form.

use serde::Deserialize;
use serde::de::Error as _;

use super::{Tag, name};
use crate::erased::Error;

#[derive(Debug, Clone, Copy)]
pub(super) enum Token<'de> {
    End,
    Unit,
    None,
    Some,
    Bool(bool),
    Whole(u128),
    Negative(i128),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    List,
    Map,
    Word(&'de str),
    Variant(&'de str),
}

pub(super) struct Reader<'de> {
    left: &'de [u8],
    names: Vec<&'de str>,
    /// Lookahead token, if any.
    pub(super) ahead: Option<Token<'de>>,
    pub(super) is_human_readable: bool,
}

impl<'de> Reader<'de> {
    pub(super) fn new(bytes: &'de [u8], is_human_readable: bool) -> Self {
        Self { left: bytes, names: Vec::new(), ahead: None, is_human_readable }
    }

    /// Creates a reader that yields only `token`.
    pub(super) fn of(token: Token<'de>) -> Self {
        Self { left: &[], names: Vec::new(), ahead: Some(token), is_human_readable: true }
    }

    /// Checks that all bytes were consumed.
    pub(super) fn end(&self) -> Result<(), Error> {
        if self.left.is_empty() { Ok(()) } else { Err(Error::custom("unexpected bytes follow the value")) }
    }

    fn take<T: Deserialize<'de>>(&mut self) -> Result<T, Error> {
        let (value, left) = postcard::take_from_bytes(self.left).map_err(|_| damaged())?;
        self.left = left;
        Ok(value)
    }

    fn name(&mut self, number: usize) -> Result<&'de str, Error> {
        if number == name::NEW {
            let name = self.take()?;
            if self.names.len() < name::COUNT_MAX {
                self.names.push(name);
            }
            return Ok(name);
        }
        let known = number.checked_sub(name::KNOWN).and_then(|number| self.names.get(number));
        known.copied().ok_or_else(damaged)
    }

    pub(super) fn token(&mut self) -> Result<Token<'de>, Error> {
        if let Some(token) = self.ahead.take() {
            return Ok(token);
        }
        let (tag, left) = self.left.split_first().ok_or_else(damaged)?;
        self.left = left;
        Ok(match Tag::of(*tag).ok_or_else(damaged)? {
            Tag::End => Token::End,
            Tag::Unit => Token::Unit,
            Tag::None => Token::None,
            Tag::Some => Token::Some,
            Tag::False => Token::Bool(false),
            Tag::True => Token::Bool(true),
            Tag::Whole => Token::Whole(self.take()?),
            Tag::Negative => Token::Negative(-1 - i128::try_from(self.take::<u128>()?).map_err(|_| damaged())?),
            Tag::F32 => Token::Float(self.take::<f32>()?.into()),
            Tag::F64 => Token::Float(self.take()?),
            Tag::Text => Token::Text(self.take()?),
            Tag::Bytes => Token::Bytes(self.take()?),
            Tag::List => Token::List,
            Tag::Map => Token::Map,
            Tag::Word => {
                let number = self.take()?;
                Token::Word(self.name(number)?)
            }
            Tag::Variant => {
                let number = self.take()?;
                Token::Variant(self.name(number)?)
            }
        })
    }

    /// Advances to the next map key. Returns `false` at the end of the map.
    pub(super) fn key(&mut self) -> Result<bool, Error> {
        match self.take()? {
            name::END => Ok(false),
            name::OTHER => Ok(true),
            number => {
                self.ahead = Some(Token::Text(self.name(number)?));
                Ok(true)
            }
        }
    }

    /// Calls `each` with the field name and content of every string in the next value.
    pub(super) fn texts(&mut self, field: &str, each: &mut dyn FnMut(&str, &str)) -> Result<(), Error> {
        match self.token()? {
            Token::Text(text) => each(field, text),
            Token::Some => self.texts(field, each)?,
            Token::Variant(name) => self.texts(name, each)?,
            Token::List => {
                while !self.at_end()? {
                    self.texts(field, each)?;
                }
            }
            Token::Map => {
                while self.key()? {
                    let Some(Token::Text(name)) = self.ahead else {
                        self.texts(field, each)?;
                        self.texts(field, each)?;
                        continue;
                    };
                    // A field name or a user's map key.
                    self.texts(field, each)?;
                    self.texts(name, each)?;
                }
            }
            Token::End => return Err(damaged()),
            Token::Unit | Token::None | Token::Bool(_) | Token::Whole(_) | Token::Negative(_) => {}
            Token::Float(_) | Token::Bytes(_) | Token::Word(_) => {}
        }
        Ok(())
    }

    pub(super) fn skip(&mut self) -> Result<(), Error> {
        self.texts("", &mut |_, _| {})
    }

    /// Consumes the end of a list, if it comes next.
    pub(super) fn at_end(&mut self) -> Result<bool, Error> {
        let token = self.token()?;
        if matches!(token, Token::End) {
            return Ok(true);
        }
        self.ahead = Some(token);
        Ok(false)
    }
}

#[cold]
pub(super) fn damaged() -> Error {
    Error::custom("the bytes are damaged, or no value in the named form")
}
