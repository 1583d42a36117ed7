//! Finds imports and import cycles between the files of a crate.

use std::collections::{BTreeMap, BTreeSet};

use super::code::code_only;

const REEXPORTS_MAX: u32 = 16;

/// The path of a module below the root of its crate.
type Module = Vec<String>;

/// A name that one file imports from another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Import {
    pub(crate) from: String,
    pub(crate) name: String,
    /// The defining file, after following re-exports.
    pub(crate) defined_in: String,
}

/// A file without its tests.
struct File<'a> {
    path: &'a str,
    tokens: Vec<&'a str>,
    /// Imported paths by local name.
    names: BTreeMap<&'a str, Vec<&'a str>>,
}

/// Returns the imports between files. Each source is a path relative to the crate root's folder, and its text.
///
/// Ignores code and modules under `#[cfg(test)]`.
pub(crate) fn imports(sources: &[(&str, &str)]) -> BTreeSet<Import> {
    let codes: Vec<String> = sources.iter().map(|(_, text)| code_only(text)).collect();
    let mut files = BTreeMap::new();
    let mut tests = BTreeSet::new();
    for ((path, _), code) in sources.iter().zip(&codes) {
        let module = module(path);
        let mut tokens = tokens(code);
        tests.extend(cut_tests(&mut tokens).into_iter().map(|name| child(&module, name)));
        files.insert(module, File { path, tokens, names: BTreeMap::new() });
    }
    files.retain(|module, _| !tests.iter().any(|test| module.starts_with(test)));
    for file in files.values_mut() {
        file.names = names(&file.tokens);
    }
    let mut imports = BTreeSet::new();
    for (module, file) in &files {
        for path in paths(&file.tokens) {
            let Some((definer, name)) = resolve(&files, module, &path, REEXPORTS_MAX) else { continue };
            let defined_in = files[&definer].path.to_owned();
            if defined_in != file.path {
                imports.insert(Import { from: file.path.to_owned(), name: name.to_owned(), defined_in });
            }
        }
    }
    imports
}

/// Returns the groups of files that import each other transitively, largest first.
pub(crate) fn circles(imports: &BTreeSet<Import>) -> Vec<Vec<&str>> {
    let mut edges: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for import in imports {
        edges.entry(&import.from).or_default().insert(&import.defined_in);
    }
    let reached: BTreeMap<&str, BTreeSet<&str>> =
        edges.keys().map(|file| (*file, reached_from(&edges, file))).collect();
    let returns = |from: &str, to: &str| reached.get(to).is_some_and(|beyond| beyond.contains(from));
    let circle = |from: &str| reached[from].iter().copied().filter(|to| returns(from, to)).collect::<Vec<_>>();
    let circles: BTreeSet<_> = edges.keys().map(|file| circle(file)).filter(|circle| !circle.is_empty()).collect();
    let mut circles: Vec<_> = circles.into_iter().collect();
    circles.sort_by_key(|circle| std::cmp::Reverse(circle.len()));
    circles
}

/// Returns a file's transitive imports.
fn reached_from<'a>(edges: &BTreeMap<&'a str, BTreeSet<&'a str>>, file: &'a str) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    let mut open = vec![file];
    while let Some(file) = open.pop() {
        open.extend(edges.get(file).into_iter().flatten().filter(|next| seen.insert(**next)));
    }
    seen
}

fn module(path: &str) -> Module {
    let path = path.strip_suffix(".rs").unwrap_or(path);
    let path = path.strip_suffix("/mod").unwrap_or(path);
    if path == "lib" { Vec::new() } else { path.split('/').map(str::to_owned).collect() }
}

fn child(module: &[String], name: &str) -> Module {
    module.iter().cloned().chain([name.to_owned()]).collect()
}

/// Splits code into words, `::` and single characters.
fn tokens(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let is_word = |character: char| character.is_alphanumeric() || character == '_';
        let length = if is_word(first) {
            rest.find(|character| !is_word(character)).unwrap_or(rest.len())
        } else if rest.starts_with("::") {
            2
        } else {
            first.len_utf8()
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// Removes test-only items. Returns the names of removed modules that have their own files.
fn cut_tests<'a>(tokens: &mut Vec<&'a str>) -> Vec<&'a str> {
    let mut kept = Vec::new();
    let mut modules = Vec::new();
    let mut rest = tokens.as_slice();
    while !rest.is_empty() {
        let attribute = attribute(rest);
        let is_test = attribute.starts_with(&["#", "[", "cfg", "("])
            && attribute.contains(&"test")
            && !attribute.contains(&"not");
        if is_test {
            rest = &rest[attribute.len()..];
            let item = item(rest);
            if let [.., "mod", name, ";"] = item {
                modules.push(*name);
            }
            rest = &rest[item.len()..];
        } else {
            let length = attribute.len().max(1);
            kept.extend_from_slice(&rest[..length]);
            rest = &rest[length..];
        }
    }
    *tokens = kept;
    modules
}

/// Returns the leading attribute, or an empty slice.
fn attribute<'t, 'a>(tokens: &'t [&'a str]) -> &'t [&'a str] {
    if !tokens.starts_with(&["#", "["]) {
        return &[];
    }
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += i32::from(*token == "[") - i32::from(*token == "]");
        *token == "]" && depth == 0
    });
    &tokens[..end.map_or(tokens.len(), |end| end + 1)]
}

/// Keywords of items, which a comma does not terminate.
const ITEMS: [&str; 10] = ["const", "enum", "fn", "impl", "mod", "static", "struct", "trait", "type", "use"];

/// Returns the leading item, field, variant or match arm, with its attributes.
fn item<'t, 'a>(tokens: &'t [&'a str]) -> &'t [&'a str] {
    let mut start = 0;
    while !attribute(&tokens[start..]).is_empty() {
        start += attribute(&tokens[start..]).len();
    }
    // A comma ends a field or argument, but not an item, whose types may contain commas.
    let opening = tokens[start..].iter().position(|token| "{(;,=".contains(token)).unwrap_or(0);
    let begin = &tokens[start..start + opening];
    let is_item = begin.iter().any(|word| ITEMS.contains(word));
    let is_use = begin.contains(&"use");
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate().skip(start) {
        match *token {
            "{" | "(" | "[" => depth += 1,
            "}" | ")" | "]" => depth -= 1,
            _ => {}
        }
        let ends = match *token {
            ";" => depth == 0,
            "," => depth == 0 && !is_item,
            "}" => depth == 0 && !is_use,
            _ => false,
        };
        if depth < 0 {
            return &tokens[..index];
        }
        if ends {
            return &tokens[..=index];
        }
    }
    tokens
}

/// Expands a `use` tree into local names and paths.
fn tree<'a>(tokens: &[&'a str]) -> Vec<(&'a str, Vec<&'a str>)> {
    let mut prefixes = Vec::<Vec<&str>>::new();
    let mut path = Vec::new();
    let mut found = Vec::new();
    let mut renamed = None;
    let mut rest = tokens.iter().copied();
    while let Some(token) = rest.next() {
        match token {
            "::" => {}
            "{" => prefixes.push(std::mem::take(&mut path)),
            "as" => renamed = rest.next(),
            "," | "}" | ";" => {
                if !path.is_empty() {
                    let mut whole = prefixes.concat();
                    whole.append(&mut path);
                    if whole.last() == Some(&"self") {
                        whole.pop();
                    }
                    found.extend(renamed.take().or(whole.last().copied()).map(|name| (name, whole)));
                }
                if token == "}" {
                    prefixes.pop();
                }
            }
            word => path.push(word),
        }
    }
    found
}

/// Returns the tokens of each `use` through its semicolon, and whether it is a re-export.
fn uses<'t, 'a>(tokens: &'t [&'a str]) -> impl Iterator<Item = (&'t [&'a str], bool)> {
    let starts = tokens.iter().enumerate().filter(|(_, token)| **token == "use").map(|(index, _)| index + 1);
    starts.map(|start| {
        let length = tokens[start..].iter().position(|token| *token == ";").map_or(0, |end| end + 1);
        let passes_on = start > 1 && ["pub", ")"].contains(&tokens[start - 2]);
        (&tokens[start..start + length], passes_on)
    })
}

fn names<'a>(tokens: &[&'a str]) -> BTreeMap<&'a str, Vec<&'a str>> {
    uses(tokens).flat_map(|(names, _)| tree(names)).collect()
}

/// Returns all qualified paths and imports, except re-exports that the file does not use itself.
fn paths<'a>(tokens: &[&'a str]) -> BTreeSet<Vec<&'a str>> {
    let is_word = |token: &str| token.starts_with(|first: char| first.is_alphabetic() || first == '_');
    let mut paths = BTreeSet::new();
    let mut words = BTreeSet::new();
    let mut index = 0;
    while index < tokens.len() {
        if tokens[index] == "use" {
            index += tokens[index..].iter().position(|token| *token == ";").unwrap_or(1);
        }
        let mut path = Vec::new();
        while index < tokens.len() && is_word(tokens[index]) {
            path.push(tokens[index]);
            if tokens.get(index + 1) != Some(&"::") || !tokens.get(index + 2).is_some_and(|next| is_word(next)) {
                break;
            }
            index += 2;
        }
        index += 1;
        words.extend(path.first().copied());
        if path.len() > 1 {
            paths.insert(path);
        }
    }
    for (names, passes_on) in uses(tokens) {
        paths.extend(
            tree(names).into_iter().filter(|(name, _)| !passes_on || words.contains(name)).map(|(_, path)| path),
        );
    }
    paths
}

/// Resolves a path to its defining module and name; `None` for a module or an external item.
fn resolve<'a>(
    files: &BTreeMap<Module, File<'a>>,
    module: &[String],
    path: &[&'a str],
    hops: u32,
) -> Option<(Module, &'a str)> {
    let mut at = module.to_owned();
    let mut rest = path;
    let mut is_first = true;
    while let Some((part, further)) = rest.split_first() {
        let file = files.get(&at)?;
        match *part {
            "crate" => at.clear(),
            "self" => {}
            "super" => {
                at.pop();
            }
            name if files.contains_key(&child(&at, name)) => at.push(name.to_owned()),
            name => {
                return match file.names.get(name) {
                    // An import that starts with its own name refers to another crate.
                    Some(passed_on) if passed_on.first() == Some(&name) && !files.contains_key(&child(&at, name)) => {
                        None
                    }
                    // An import that leads back to itself names an item of a macro or an inline module.
                    Some(_) if hops == 0 => None,
                    Some(passed_on) => {
                        let whole: Vec<&str> = passed_on.iter().chain(further).copied().collect();
                        resolve(files, &at, &whole, hops - 1)
                    }
                    None if is_first => None,
                    None => Some((at, name)),
                };
            }
        }
        rest = further;
        is_first = false;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(sources: &[(&str, &str)]) -> Vec<String> {
        let text = |import: &Import| format!("{} <- {}: {}", import.from, import.defined_in, import.name);
        imports(sources).iter().map(text).collect()
    }

    #[test]
    fn reexports_resolve_to_their_defining_file() {
        let sources = [
            ("a/mod.rs", "mod b;\npub use b::{B, C as D};\nuse serde::Serialize;\npub struct A(B);"),
            ("a/b.rs", "pub struct B; pub struct C; use super::A;"),
            ("d.rs", "use crate::a::{self, D};\nfn f() { a::B::new(); crate::a::A::new(); std::fs::read(); }"),
            ("lib.rs", "pub mod a; mod d;"),
        ];
        let expected = [
            "a/b.rs <- a/mod.rs: A",
            "a/mod.rs <- a/b.rs: B",
            "d.rs <- a/mod.rs: A",
            "d.rs <- a/b.rs: B",
            "d.rs <- a/b.rs: C",
        ];
        assert_eq!(found(&sources), expected);
        assert_eq!(circles(&imports(&sources)), [["a/b.rs", "a/mod.rs"]]);
    }

    #[test]
    fn test_only_imports_are_ignored() {
        let sources = [
            (
                "a.rs",
                "#[cfg(test)]\nuse crate::b::{B, C};\nenum A { #[cfg(all(test, unix))] T(crate::b::B), U(crate::b::D) }",
            ),
            (
                "b.rs",
                "#[cfg(test)] mod tests;\n#[cfg(test)] mod inner { use crate::a::A; }\n#[cfg(not(test))] use crate::a::E;",
            ),
            ("b/tests.rs", "use crate::a::A;"),
            ("lib.rs", "mod a; mod b;"),
        ];
        assert_eq!(found(&sources), ["a.rs <- b.rs: D", "b.rs <- a.rs: E"]);
    }
}
