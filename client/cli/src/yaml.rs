//! Reads YAML into a tree whose nodes know their lines, and whose values are the texts as they were written.
//!
//! So `1.10` and `007` stay what they are, and `no` is a word.

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

const DEPTH_MAX: usize = 16;

/// A fault, and the line at which it shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LineError {
    pub(super) line: usize,
    pub(super) reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    /// For a pair's value, the line of its key.
    pub(super) line: usize,
    pub(super) value: Value,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    /// Nothing, `~` or `null`.
    Empty,
    Text(String),
    List(Vec<Node>),
    /// Invariant: no key is repeated.
    Pairs(Vec<(String, Node)>),
}

impl Node {
    pub(super) fn fault(&self, reason: impl Into<String>) -> LineError {
        LineError { line: self.line, reason: reason.into() }
    }
}

struct Reader<'a>(Parser<std::str::Chars<'a>>);

/// Reads a text with one document.
pub(super) fn parse(text: &str) -> Result<Node, LineError> {
    let mut reader = Reader(Parser::new_from_str(text));
    let mut document = Node { line: 1, value: Value::Empty };
    loop {
        let (event, line) = reader.next()?;
        match event {
            Event::StreamEnd => return Ok(document),
            Event::StreamStart | Event::DocumentStart | Event::DocumentEnd | Event::Nothing => {}
            Event::Alias(_)
            | Event::Scalar(..)
            | Event::SequenceStart(..)
            | Event::SequenceEnd
            | Event::MappingStart(..)
            | Event::MappingEnd => {
                let node = reader.node(event, line, 0)?;
                if document.value == Value::Empty {
                    document = node;
                } else if node.value != Value::Empty {
                    return Err(node.fault("a second document begins; give each job a file of its own"));
                }
            }
        }
    }
}

impl Reader<'_> {
    fn next(&mut self) -> Result<(Event, usize), LineError> {
        let (event, mark) = self.0.next_token().map_err(|error| LineError {
            line: error.marker().line(),
            reason: format!("the YAML is malformed: {}; check the indentation and the quotes", error.info()),
        })?;
        Ok((event, mark.line()))
    }

    /// Reads the node that begins with `event`.
    fn node(&mut self, event: Event, line: usize, depth: usize) -> Result<Node, LineError> {
        let fault = |reason: &str| Err(LineError { line, reason: reason.to_owned() });
        let value = match event {
            _ if depth > DEPTH_MAX => return fault("the values are nested too deeply; flatten them"),
            Event::Scalar(_, _, _, Some(_)) => return fault("a value begins with an exclamation mark; quote it"),
            Event::Scalar(text, TScalarStyle::Plain, ..) if ["", "~", "null"].contains(&text.as_str()) => Value::Empty,
            Event::Scalar(text, ..) => Value::Text(text),
            Event::SequenceStart(..) => Value::List(self.items(&Event::SequenceEnd, depth)?),
            Event::MappingStart(..) => Value::Pairs(pairs(self.items(&Event::MappingEnd, depth)?)?),
            Event::Alias(_) => return fault("an alias stands for a value; write the value out"),
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart
            | Event::DocumentEnd
            | Event::SequenceEnd
            | Event::MappingEnd => return fault("a value is missing; check the brackets"),
        };
        Ok(Node { line, value })
    }

    fn items(&mut self, end: &Event, depth: usize) -> Result<Vec<Node>, LineError> {
        let mut items = Vec::new();
        loop {
            let (event, line) = self.next()?;
            if event == *end {
                return Ok(items);
            }
            items.push(self.node(event, line, depth + 1)?);
        }
    }
}

/// Pairs keys with the values that follow them.
fn pairs(items: Vec<Node>) -> Result<Vec<(String, Node)>, LineError> {
    let mut pairs: Vec<(String, Node)> = Vec::new();
    let mut items = items.into_iter();
    while let (Some(key), Some(value)) = (items.next(), items.next()) {
        let Value::Text(name) = &key.value else {
            return Err(key.fault("a key is not a word; quote it, or fill the template in"));
        };
        if pairs.iter().any(|(earlier, _)| earlier == name) {
            return Err(key.fault(format!("{name} is given twice; remove one")));
        }
        pairs.push((name.clone(), Node { line: key.line, ..value }));
    }
    Ok(pairs)
}
