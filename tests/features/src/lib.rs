//! This crate only selects features of dependencies. Its manifest gives the reason.
