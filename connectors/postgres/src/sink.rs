//! The sink: rows and their mark in one transaction.

mod rows;

use std::sync::{Arc, Mutex, PoisonError};

use postgres::{Client, Transaction};
use tidemill::{Data, MarkedSink, UserError, permanent};

use self::rows::{Row, Statements};
use crate::database::{Database, causes, explain};
use crate::table::Table;

/// The lock orders sub-tasks that create the table at the same time.
const CREATE_MARKS: &str = "SELECT pg_advisory_xact_lock(hashtext('tidemill_marks'));
    CREATE TABLE IF NOT EXISTS tidemill_marks (writer text PRIMARY KEY, owner bigint NOT NULL, mark bigint)";

const TAKE_OVER: &str = "INSERT INTO tidemill_marks AS marks (writer, owner) VALUES ($1, 1)
    ON CONFLICT (writer) DO UPDATE SET owner = marks.owner + 1 RETURNING owner";

/// Limits how long a frozen writer holds its locks, and makes the commit survive a crash of the server.
const SETTINGS: &str = "SET LOCAL idle_in_transaction_session_timeout = '60s'; SET CONSTRAINTS ALL IMMEDIATE;
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'";

type Predicate<T> = Arc<dyn Fn(&T) -> bool + Send + Sync>;

struct Writer {
    client: Client,
    table: Table,
    rejects: Option<Table>,
    name: String,
    /// The number of this clone's take-over.
    owner: i64,
}

/// A writer, once its name is taken over. A clone starts without it. The mutex only makes the client `Sync`.
#[derive(Default)]
struct Connection(Option<Mutex<Writer>>);

impl Clone for Connection {
    fn clone(&self) -> Self {
        Self(None)
    }
}

/// Writes records as rows, by their fields' names. Pass it to `sink_with_marks`, which writes each exactly once.
#[derive(Clone)]
#[must_use]
pub struct PostgresSink<T> {
    database: Database,
    table: String,
    upserts: bool,
    /// `None`: no record deletes a row.
    deletes: Option<Predicate<T>>,
    /// `None`: a refused row fails the job.
    rejects: Option<String>,
    is_checked: bool,
    connection: Connection,
}

impl<T: Data> PostgresSink<T> {
    /// Inserts each record into an existing table, named as in SQL.
    pub fn new(database: impl Into<Database>, table: impl Into<String>) -> Self {
        Self {
            database: database.into(),
            table: table.into(),
            upserts: false,
            deletes: None,
            rejects: None,
            is_checked: false,
            connection: Connection::default(),
        }
    }

    /// Lets a record replace the row with the same primary key. A key's records must reach the same sub-task.
    pub fn upsert(self) -> Self {
        Self { upserts: true, ..self }
    }

    /// Lets the chosen records delete the row with their primary key. Implies [`upsert`](Self::upsert).
    pub fn delete_if(self, deletes: impl Fn(&T) -> bool + Send + Sync + 'static) -> Self {
        Self { deletes: Some(Arc::new(deletes)), ..self.upsert() }
    }

    /// Puts rows that violate a type or a constraint into this table, which has the text columns `record` and `reason`.
    pub fn divert_refused(self, table: impl Into<String>) -> Self {
        Self { rejects: Some(table.into()), ..self }
    }

    fn explain(&self, error: UserError) -> UserError {
        explain(&format!("write to table {}", self.table), error)
    }

    /// Compares the first record with the table, before a checkpoint stores rows that cannot be written.
    fn check(&self, staged: &[u8]) -> Result<(), UserError> {
        let table = Table::find(&mut self.database.connect()?, &self.table)?;
        Statements::new(&table, &rows::parse(staged, &table)?.1, self.upserts).map(drop)
    }

    fn writer(&self, name: &str) -> Result<Writer, UserError> {
        let mut client = self.database.connect()?;
        let table = Table::find(&mut client, &self.table)?;
        let rejects = self.rejects.as_ref().map(|name| Table::find(&mut client, name)).transpose()?;
        if client.query_one("SELECT to_regclass('tidemill_marks') IS NULL", &[])?.get(0) {
            client.batch_execute(CREATE_MARKS).map_err(|error| {
                format!(
                    "create table tidemill_marks: {}; create it as docs/connectors/postgres.md shows",
                    causes(&error)
                )
            })?;
        }
        let owner = client.query_one(TAKE_OVER, &[&name])?.try_get(0)?;
        Ok(Writer { client, table, rejects, name: name.to_owned(), owner })
    }
}

impl<T: Data> MarkedSink<T> for PostgresSink<T> {
    fn stage(&mut self, record: T, _time: i64, staged: &mut Vec<u8>) -> Result<(), UserError> {
        let start = staged.len();
        rows::stage(&record, self.deletes.as_ref().is_some_and(|deletes| deletes(&record)), staged)?;
        if !std::mem::replace(&mut self.is_checked, true) {
            self.check(&staged[start..]).map_err(|error| self.explain(error))?;
        }
        Ok(())
    }

    fn mark(&mut self, writer: &str) -> Result<Option<u64>, UserError> {
        let row = self.database.connect()?.query_opt("SELECT mark FROM tidemill_marks WHERE writer = $1", &[&writer]);
        let Some(row) = row.map_err(|error| self.explain(error.into()))? else { return Ok(None) };
        Ok(row.try_get::<_, Option<i64>>(0)?.map(i64::cast_unsigned))
    }

    fn take_over(&mut self, writer: &str) -> Result<(), UserError> {
        self.connection.0 = Some(Mutex::new(self.writer(writer).map_err(|error| self.explain(error))?));
        Ok(())
    }

    fn write(&mut self, staged: &[u8], mark: u64) -> Result<(), UserError> {
        let writer =
            self.connection.0.as_mut().ok_or_else(|| permanent("the sink has no name; call take_over first"))?;
        let written = writer.get_mut().unwrap_or_else(PoisonError::into_inner).write(staged, mark, self.upserts);
        written.map_err(|error| self.explain(error))
    }
}

impl Writer {
    fn write(&mut self, staged: &[u8], mark: u64, upserts: bool) -> Result<(), UserError> {
        let (rows, named) = rows::parse(staged, &self.table)?;
        let (statements, table) = (Statements::new(&self.table, &named, upserts)?, &self.table.name);
        let mut transaction = self.client.transaction()?;
        transaction.batch_execute(SETTINGS)?;
        // The row's lock makes a take-over wait for this transaction's outcome.
        let advance = "UPDATE tidemill_marks SET mark = $1 WHERE writer = $2 AND owner = $3";
        if transaction.execute(advance, &[&mark.cast_signed(), &self.name, &self.owner])? == 0 {
            return Err(format!("write to table {table}: a later attempt took over; a restart repairs this").into());
        }
        let applied = match &self.rejects {
            Some(rejects) => apply_or_divert(&mut transaction, &statements, &rows, &rejects.name),
            None => statements.apply(&mut transaction, &rows),
        };
        match applied {
            Err(error) if is_refusal(&error) => Err(permanent(format!(
                "table {table} refuses a row: {}; change the table, or use PostgresSink::divert_refused",
                causes(&error)
            ))),
            applied => Ok(applied.and_then(|()| transaction.commit())?),
        }
    }
}

/// Returns whether the error is a data exception or a violated constraint.
fn is_refusal(error: &postgres::Error) -> bool {
    error.code().is_some_and(|state| state.code().starts_with("22") || state.code().starts_with("23"))
}

/// Applies rows, and finds the refused rows by halving.
fn apply_or_divert(
    transaction: &mut Transaction<'_>,
    statements: &Statements,
    rows: &[Row<'_>],
    rejects: &str,
) -> Result<(), postgres::Error> {
    transaction.batch_execute("SAVEPOINT trial")?;
    let error = match statements.apply(transaction, rows) {
        Err(error) if is_refusal(&error) => error,
        applied => return applied.and_then(|()| transaction.batch_execute("RELEASE trial")),
    };
    transaction.batch_execute("ROLLBACK TO trial; RELEASE trial")?;
    if let [row] = rows {
        let insert = format!("INSERT INTO {rejects} (record, reason) VALUES ($1, $2)");
        return transaction.execute(&insert, &[&row.json, &causes(&error)]).map(drop);
    }
    rows.chunks(rows.len().div_ceil(2)).try_for_each(|half| apply_or_divert(transaction, statements, half, rejects))
}
