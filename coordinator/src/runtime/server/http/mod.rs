//! The HTTP port, except for the REST API: probes, metrics, admin routes and the dashboard.

pub(crate) mod admin;
pub(crate) mod chaos;
pub(crate) mod dashboard;
pub(crate) mod metrics;
pub(crate) mod routes;
