//! PostgreSQL's sink and change capture against a real server.

mod capture;
mod sink;

use std::sync::LazyLock;

use tidemill::Data;
use tidemill_postgres::{Database, PostgresSink};
use tidemill_test_servers::Postgres;

use crate::embedded;

/// The server of all tests that do not disturb it. Each test has its own tables.
static SERVER: LazyLock<Postgres> = LazyLock::new(Postgres::start);

fn database(server: &Postgres) -> Database {
    Database::new(&server.address).root_certificate(&server.certificate)
}

fn write<T: Data>(sink: PostgresSink<T>, records: Vec<T>) -> Result<(), tidemill::Error> {
    let env = embedded(1);
    env.from_collection(records).sink_with_marks(sink);
    env.execute("write").map(drop)
}
