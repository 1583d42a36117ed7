//! Reads the names that [`std::any::type_name`] gives.

/// Crates whose types are known to return whole, although some have padding or a cache.
const WHOLE_CRATES: &str = "alloc bytes chrono core rust_decimal serde_json smallvec smol_str std \
                            tidemill_dataflow tidemill_kafka tidemill_postgres tidemill_sql tidemill_sql_planner \
                            tidemill_types uuid";

/// Returns a type's name without its parameters. It is empty for tuples and arrays.
pub(super) fn outer_name(name: &str) -> &str {
    name.split(['<', '(', '[']).next().unwrap_or_default()
}

pub(super) fn is_of_whole_crates(name: &str) -> bool {
    let paths = name.split(|it: char| !it.is_alphanumeric() && !"_:".contains(it));
    let mut crates = paths.filter_map(|path| path.split_once("::"));
    crates.all(|(first, rest)| !rest.contains("tests::") && WHOLE_CRATES.split(' ').any(|known| known == first))
}

/// Returns `None` if the type has no parameters.
pub(super) fn first_parameter(name: &str) -> Option<&str> {
    let (_, parameters) = name.split_once('<')?;
    let mut depth = 0_usize;
    for (place, character) in parameters.char_indices() {
        match character {
            ',' | '>' if depth == 0 => return Some(&parameters[..place]),
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}
