//! Rows that change while state expires. The real operators run under the test harness's clock.

mod cases;
mod model;
mod pairs;
mod queries;
mod stale;
mod steps;
mod upserts;
mod versions;
