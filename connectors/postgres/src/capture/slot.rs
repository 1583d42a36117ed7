//! Checks the server and the table, and creates the publication and the replication slot.

use postgres::types::PgLsn;
use postgres_protocol::escape::escape_identifier;
use tidemill::{UserError, permanent};

use super::connection;
use super::position::Step;
use super::worker::{Event, Worker};

const ANEW: &str = "to copy the table anew, use a new slot and start without the savepoint";

const PUBLISHES: &str = "SELECT pubinsert AND pubupdate AND pubdelete AND pubtruncate AND EXISTS (
        SELECT FROM pg_publication_tables AS t, pg_class AS c, pg_namespace AS n
        WHERE t.pubname = p.pubname AND c.oid = $2 AND n.oid = relnamespace
            AND (schemaname, tablename) = (nspname, relname) AND to_jsonb(t) ->> 'rowfilter' IS NULL)
    FROM pg_publication AS p WHERE pubname = $1";

pub(super) fn prepare<T>(worker: &mut Worker<T>) -> Result<(), UserError> {
    connection::host(&worker.options.database.config()?)?;
    check_table(worker)?;
    let Worker { options, client, table, .. } = worker;
    let (publication, name) = (escape_identifier(&options.publication), &table.name);
    match client.query_opt(PUBLISHES, &[&options.publication, &table.oid])?.map(|row| row.get(0)) {
        Some(true) => {}
        // The publication must be older than every position that is read with it.
        None if worker.position.lsn.is_none() => {
            client.batch_execute(&format!("CREATE PUBLICATION {publication} FOR TABLE ONLY {name}"))?;
        }
        None | Some(false) => {
            let advice = "give each source its own slot, and leave its publication alone";
            return Err(permanent(format!(
                "publication {publication} does not have all changes of table {name}; {advice}"
            )));
        }
    }
    let lsn = match check(worker)? {
        Some(confirmed) => confirmed,
        None => {
            let create = "SELECT lsn FROM pg_create_logical_replication_slot($1, 'pgoutput')";
            worker.client.query_one(create, &[&worker.options.slot])?.get::<_, PgLsn>(0).into()
        }
    };
    worker.send(Event { step: Step::Reached(lsn), change: None }, |_| Ok(()))
}

fn check_table<T>(Worker { options, client, table, position, .. }: &mut Worker<T>) -> Result<(), UserError> {
    let facts = "SELECT $2 ~ '^[a-z0-9_]{1,63}$', current_setting('wal_level') = 'logical', relkind = 'r',
        relreplident = 'f' FROM pg_class WHERE oid = $1";
    let (facts, name) = (client.query_one(facts, &[&table.oid, &options.slot])?, &table.name);
    let needs = [
        (facts.get(0), "the slot's name is invalid; use up to 63 small letters, digits and underscores"),
        (facts.get(1), "the log lacks changes; set wal_level = logical and restart the server"),
        (facts.get(2), "it is a view or has partitions; capture each ordinary table instead"),
        (facts.get(3), &format!("the log lacks old rows; run ALTER TABLE {name} REPLICA IDENTITY FULL")),
        (
            position.copied_at.is_some() || !table.key.is_empty(),
            "the copy needs a primary key; add one, or use PostgresSource::changes_only",
        ),
    ];
    let unmet = needs.iter().find(|(is_met, _): &&(bool, &str)| !is_met);
    unmet.map_or(Ok(()), |(_, problem)| Err(permanent(format!("capture table {name}: {problem}"))))
}

/// Checks that the slot has all changes after the position. Returns its own position, or `None` if it is yet to be made.
pub(super) fn check<T>(Worker { options, client, position, .. }: &mut Worker<T>) -> Result<Option<u64>, UserError> {
    let find = "SELECT confirmed_flush_lsn, (wal_status = 'lost') IS TRUE,
        (plugin = 'pgoutput' AND database = current_database()) IS TRUE FROM pg_replication_slots WHERE slot_name = $1";
    let refuse = |problem: &str| Err(permanent(format!("replication slot {} {problem}; {ANEW}", options.slot)));
    let Some(slot) = client.query_opt(find, &[&options.slot])? else {
        return if position.lsn.is_some() { refuse("is gone, and its changes with it") } else { Ok(None) };
    };
    match (slot.get::<_, Option<PgLsn>>(0), position.lsn.map(PgLsn::from)) {
        _ if slot.get(1) => refuse("has lost its log, probably to max_slot_wal_keep_size"),
        _ if !slot.get::<_, bool>(2) => refuse("belongs to another database or plug-in"),
        (None, _) => Err(format!("replication slot {} waits for open transactions; end them", options.slot).into()),
        // The server would silently skip ahead.
        (Some(confirmed), Some(wanted)) if confirmed > wanted => {
            refuse(&format!("has moved on to {confirmed}, but this job needs the changes after {wanted}"))
        }
        (Some(confirmed), _) => Ok(Some(confirmed.into())),
    }
}
