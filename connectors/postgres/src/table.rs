//! A table's description from the catalogue.

use postgres::Client;
use postgres_protocol::escape::escape_identifier;
use tidemill::{UserError, permanent};

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) type_oid: u32,
}

#[derive(Debug, Clone)]
pub(crate) struct KeyColumn {
    pub(crate) name: String,
    /// The type and the collation, as they follow `::` in SQL.
    pub(crate) cast: String,
}

pub(crate) struct Table {
    pub(crate) oid: u32,
    /// The name, quoted for SQL.
    pub(crate) name: String,
    /// All columns but the generated, which can be neither written nor captured.
    pub(crate) columns: Vec<Column>,
    /// The primary key, or nothing.
    pub(crate) key: Vec<KeyColumn>,
}

const COLUMNS: &str = "SELECT attname, atttypid FROM pg_attribute
    WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum";

const KEY: &str = "SELECT attname,
        format_type(atttypid, atttypmod) || coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation::text, '')
    FROM pg_constraint, unnest(conkey) WITH ORDINALITY AS part(number, place), pg_attribute
    WHERE conrelid = $1 AND contype = 'p' AND attrelid = conrelid AND attnum = number ORDER BY place";

impl Table {
    pub(crate) fn find(client: &mut Client, name: &str) -> Result<Self, UserError> {
        let found = client.query_one("SELECT to_regclass($1)::oid, to_regclass($1)::text", &[&name])?;
        let Some(oid) = found.get::<_, Option<u32>>(0) else {
            return Err(permanent(format!("table {name} does not exist; create it, or name it as schema.table")));
        };
        let (columns, key) = (client.query(COLUMNS, &[&oid])?, client.query(KEY, &[&oid])?);
        Ok(Self {
            oid,
            name: found.get(1),
            columns: columns.iter().map(|row| Column { name: row.get(0), type_oid: row.get(1) }).collect(),
            key: key.iter().map(|row| KeyColumn { name: row.get(0), cast: row.get(1) }).collect(),
        })
    }

    /// Lists the key's columns for SQL, each behind `prefix`.
    pub(crate) fn key_list(&self, prefix: &str) -> String {
        list(prefix, self.key.iter().map(|column| &column.name))
    }
}

/// Lists columns for SQL, each behind `prefix`.
pub(crate) fn list<'a>(prefix: &str, names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(|name| format!("{prefix}{}", escape_identifier(name))).collect::<Vec<_>>().join(", ")
}
