//! Keeps a table of totals in step with a table of orders. `make example-postgres` runs it.

use serde::{Deserialize, Serialize};
use tidemill::{Environment, UserError};
use tidemill_postgres::{Change, Database, PostgresSink, PostgresSource};
use tidemill_test_servers::{Folder, Postgres, until};

#[derive(Clone, Serialize, Deserialize)]
struct Amount {
    customer: String,
    cents: i64,
}

fn differences(change: Change<Amount>) -> Vec<Amount> {
    let undo = |old: Amount| Amount { cents: -old.cents, ..old };
    match change {
        Change::Insert(new) => vec![new],
        Change::Update { before, after } => vec![undo(before), after],
        Change::Delete(old) => vec![undo(old)],
        Change::Truncate => panic!("the totals cannot follow a TRUNCATE"),
    }
}

fn sum_orders(database: Database, checkpoints: &str) -> Result<(), UserError> {
    let checkpoints = format!("execution.checkpointing.dir={checkpoints}");
    let env = Environment::with_arguments(["-D", "execution.checkpointing.interval=500 ms", "-D", &checkpoints])?;
    env.from_source(PostgresSource::new(database.clone(), "orders", "totals"))
        .uid("orders")
        .flat_map(differences)
        .uid("differences")
        .key_by(|amount| amount.customer.clone())
        .sum(|amount| &mut amount.cents)
        .uid("sum")
        .sink_with_marks(PostgresSink::new(database, "totals").upsert())
        .uid("totals");
    env.execute("sum orders")?;
    Ok(())
}

fn main() {
    let (server, folder) = (Postgres::start(), Folder::default());
    server.sql(
        "CREATE TABLE orders (id int PRIMARY KEY, customer text, cents bigint);
         ALTER TABLE orders REPLICA IDENTITY FULL;
         CREATE TABLE totals (customer text PRIMARY KEY, cents bigint)",
    );
    let database = Database::new(&server.address).root_certificate(&server.certificate);
    std::thread::spawn(move || sum_orders(database, &folder.path("checkpoints")).expect("the job runs"));
    for statement in [
        "INSERT INTO orders VALUES (1, 'ada', 250), (2, 'grace', 900), (3, 'ada', 100)",
        "UPDATE orders SET customer = 'grace' WHERE id = 3",
        "DELETE FROM orders WHERE id = 2",
    ] {
        server.sql(statement);
        let totals = || server.sql("SELECT * FROM totals ORDER BY 1");
        until("the totals follow", || {
            totals() == server.sql("SELECT customer, sum(cents) FROM orders GROUP BY 1 ORDER BY 1")
        });
        println!("{statement}\n{}", totals());
    }
    // Ends the job before its server.
    std::process::exit(0);
}
