//! The state of binding one job.

use std::collections::BTreeMap;

use sqlparser::ast::Spanned;

use super::scope::Scope;
use crate::catalog::{Catalog, ChangeSource, Connectors, StoredTable};
use crate::data::{Cells, Zone};
use crate::databases::{Database, FullName};
use crate::logical::{Operation, RELATIONS_MAX, Rel};
use crate::syntax::{Hint, Options, place_of};
use crate::{Error, Place, Result, refuse};

/// The most tables and subqueries in all further uses of views and subqueries. A query is a tree, so each use is a copy.
const COPIES_MAX: usize = 5_000;

pub(crate) struct Binder<'a> {
    pub(super) catalog: &'a Catalog,
    /// `None` while a definition is checked.
    pub(super) connectors: Option<&'a mut dyn Connectors>,
    pub(super) zone: &'a Zone,
    pub(super) is_batch: bool,
    /// Whether a source of changes may deliver a change twice.
    pub(crate) has_duplicate_changes: bool,
    /// The job's tables by their names in the plan.
    pub(crate) tables: BTreeMap<String, (StoredTable, Options)>,
    /// The sources of whole changes, by their names in the plan.
    pub(crate) change_sources: BTreeMap<String, ChangeSource>,
    pub(crate) definitions: BTreeMap<String, String>,
    /// The queries of `WITH` that are in scope, innermost last.
    pub(super) named_queries: Vec<(String, Rel)>,
    /// The hints of the current query that no table has taken.
    pub(super) hints: Vec<Hint>,
    /// The names of the enclosing queries, innermost last.
    pub(super) outer_scopes: Vec<Scope>,
    /// The milliseconds that the current `SELECT`'s hint `STATE_TTL` gives its tables, until an operator takes them.
    pub(super) times_to_live: BTreeMap<String, u64>,
    /// The views that are being expanded.
    pub(super) views: Vec<FullName>,
    /// The database that completes names.
    pub(super) database: Database,
    /// Whether a view that is being expanded serves lookups.
    pub(super) is_in_lookup: bool,
    /// Whether a view that is being expanded has been expanded before.
    pub(super) is_in_copy: bool,
    relations: usize,
    copies: usize,
}

impl<'a> Binder<'a> {
    pub(crate) fn new(
        catalog: &'a Catalog,
        connectors: Option<&'a mut dyn Connectors>,
        zone: &'a Zone,
        is_batch: bool,
    ) -> Self {
        Self {
            catalog,
            connectors,
            zone,
            is_batch,
            has_duplicate_changes: false,
            tables: BTreeMap::new(),
            change_sources: BTreeMap::new(),
            definitions: BTreeMap::new(),
            named_queries: Vec::new(),
            hints: Vec::new(),
            outer_scopes: Vec::new(),
            times_to_live: BTreeMap::new(),
            views: Vec::new(),
            database: catalog.databases.current.clone(),
            is_in_lookup: false,
            is_in_copy: false,
            relations: 0,
            copies: 0,
        }
    }

    pub(super) fn count_relations(&mut self, further: usize) -> Result<()> {
        if self.is_in_copy {
            return self.count_copies(further);
        }
        self.relations += further;
        if self.relations > RELATIONS_MAX {
            refuse!("cannot plan more than {RELATIONS_MAX} tables and subqueries, with those of views; split the job");
        }
        Ok(())
    }

    pub(super) fn count_copies(&mut self, further: usize) -> Result<()> {
        self.copies += further;
        if self.copies > COPIES_MAX {
            refuse!(
                "cannot plan more than {COPIES_MAX} copies of tables and subqueries: each further use of a view or of \
                 WITH copies its query, and so does NOT IN; split the job, or use NOT EXISTS"
            );
        }
        Ok(())
    }

    /// Returns one row without columns.
    pub(super) fn empty_row(&self, place: Place) -> Rel {
        Rel::leaf(Operation::Values(vec![Cells::default()]), Vec::new(), self.is_batch, place)
    }

    /// Binds a part of a query that also sees the names of `scope`.
    pub(super) fn within<R>(&mut self, scope: &Scope, bind: impl FnOnce(&mut Self) -> R) -> R {
        self.outer_scopes.push(scope.clone());
        let bound = bind(self);
        self.outer_scopes.pop();
        bound
    }

    /// Takes the hinted time to live of a scope's table. `None`: there is no hint, or more than one table.
    pub(super) fn take_time_to_live(&mut self, scope: &Scope) -> Option<u64> {
        let table = &scope.0.first()?.table;
        let only = table.as_ref().filter(|_| scope.0.iter().all(|entry| entry.table == *table))?;
        self.times_to_live.remove(only)
    }

    /// Registers a table with the job. Returns its name there, which differs for each set of options.
    pub(super) fn register(&mut self, role: &str, table: StoredTable, options: Options) -> String {
        let entry = (table, options);
        let mut names = (1..).map(|number| match number {
            1 => format!("{role} {}", entry.0.name),
            _ => format!("{role} {} ({number})", entry.0.name),
        });
        let name = names.find(|name| self.tables.get(name).is_none_or(|known| *known == entry)).unwrap_or_default();
        self.tables.insert(name.clone(), entry);
        name
    }
}

pub(super) fn place(node: &impl Spanned) -> Place {
    place_of(node.span().start)
}

/// Refuses the first clause that is present.
pub(super) fn refuse_any(clauses: &[(bool, &str)]) -> Result<()> {
    match clauses.iter().find(|(is_present, _)| *is_present) {
        Some((_, clause)) => Err(Error::unsupported(clause, "docs/sql-language.md lists the language")),
        None => Ok(()),
    }
}

/// Refuses a part of a query by its text.
pub(super) fn unsupported(node: &(impl Spanned + std::fmt::Display)) -> Error {
    Error::unsupported(crate::data::text::quoted(&node.to_string()), "docs/sql-language.md lists the language")
        .at(place(node))
}
