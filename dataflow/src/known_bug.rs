//! Bug injection for `make verify-all PARTS=mutants`.

/// Activates the bug named in the environment, if the `mutants` feature is enabled.
pub(crate) fn put_back() {
    #[cfg(feature = "mutants")]
    if let Ok(name) = std::env::var(tidemill_model::mutant::VARIABLE) {
        tidemill_model::mutant::activate(name.parse().expect("a known bug's name"));
    }
}
