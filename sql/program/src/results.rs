//! Prints the rows of a `SELECT`: each change as it comes, or the current rows.

use std::collections::HashMap;
use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use tidemill_sql_planner::data::text::Shown;
use tidemill_sql_planner::data::time::{self, MILLISECOND};
use tidemill_sql_planner::data::{Cells, Field, Row, Value, Zone};
use tidemill_sql_planner::plan::{Node, Operator, Results};

use crate::Job;
use crate::formats::JsonWriter;
use crate::table_text::{Layout, cut};

/// How long rows are gathered before they are printed.
const FRAME_MS: i64 = 100;

/// The most rows that are gathered before changes are printed.
const FRAME_ROWS: usize = 10_000;

/// Why no more rows come.
#[derive(PartialEq, Eq)]
pub(crate) enum End {
    Job,
    /// The query has all rows of its `LIMIT`, and its job runs on.
    Limit,
}

pub(crate) struct Printer<'a> {
    node: &'a Node,
    results: &'a Results,
    /// Without the rank.
    columns: &'a [Field],
    zone: Zone,
    is_json: bool,
    /// Whether rows are printed as they come.
    is_changelog: bool,
    has_signs: bool,
    /// The current rows by their key, with the number of their copies.
    rows: HashMap<Cells, (Cells, usize)>,
    /// `None` until a changelog's head is printed.
    layout: Option<Layout>,
    /// The lines of the table that is on the terminal.
    drawn_lines: usize,
}

impl<'a> Printer<'a> {
    pub(crate) fn new(job: &'a Job, zone: Zone) -> Self {
        let (Some(node @ Node { operator: Operator::Results(results), .. }), Some(output)) =
            (job.plan.nodes.last(), job.output)
        else {
            unreachable!("a query ends in its results");
        };
        let is_watched = io::stdout().is_terminal() && !output.is_json;
        let needs_table = (node.updates || results.has_rank) && (job.is_bounded || is_watched);
        let is_changelog = output.is_changelog.unwrap_or(!needs_table);
        let has_signs = is_changelog && (node.updates || output.is_changelog.is_some());
        let columns = &node.columns[..node.columns.len() - usize::from(results.has_rank)];
        Self {
            node,
            results,
            columns,
            zone,
            is_json: output.is_json,
            is_changelog,
            has_signs,
            rows: HashMap::new(),
            layout: None,
            drawn_lines: 0,
        }
    }

    /// Returns whether nothing is shown before the job has ended.
    pub(crate) fn waits_for_end(&self) -> bool {
        !self.is_changelog && (self.is_json || !io::stdout().is_terminal())
    }

    /// Takes rows until there are no more.
    pub(crate) fn follow(&mut self, rows: &Receiver<Row>) -> io::Result<End> {
        let mut left = self.results.limit.filter(|_| !self.node.updates).unwrap_or(usize::MAX);
        let (mut gathered, mut due) = (Vec::new(), time::now() + FRAME_MS * MILLISECOND);
        loop {
            let end = match (left > 0).then(|| rows.recv_timeout(Duration::from_millis(FRAME_MS.unsigned_abs()))) {
                None => Some(End::Limit),
                Some(Err(RecvTimeoutError::Disconnected)) => Some(End::Job),
                Some(Err(RecvTimeoutError::Timeout)) => None,
                Some(Ok(row)) => {
                    left -= 1;
                    if self.is_changelog {
                        gathered.push(row)
                    } else {
                        self.apply(&row)
                    }
                    None
                }
            };
            let start = time::now();
            if end.is_some() || start >= due || gathered.len() >= FRAME_ROWS {
                if self.is_changelog {
                    self.print_changes(&std::mem::take(&mut gathered))?
                } else {
                    self.draw(end.is_none())?
                }
                // A large table takes at most a fifth of the time.
                due = time::now() + (FRAME_MS * MILLISECOND).max(4 * (time::now() - start));
            }
            if let Some(end) = end {
                return Ok(end);
            }
        }
    }

    /// Ends the output of a job that has succeeded.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        let text = match &self.layout {
            _ if self.is_json => self.sorted().into_iter().flat_map(|cells| self.json(None, cells)).collect(),
            Some(layout) => layout.rule().into_bytes(),
            None => Layout::table(
                self.heads(),
                &self.sorted().into_iter().map(|cells| self.texts(None, cells)).collect::<Vec<_>>(),
            )
            .into_bytes(),
        };
        io::stdout().write_all(&text)
    }

    /// A key finds a row even if a function such as `NOW()` has changed its retraction.
    fn apply(&mut self, row: &Row) {
        let identity = |cells: &Cells| {
            self.node.keys.first().filter(|_| self.node.updates).map_or(cells.clone(), |key| cells.key(key))
        };
        let (before, after) = row.sides();
        if let Some(identity) = before.map(identity) {
            match self.rows.get_mut(&identity) {
                Some((_, copies @ 2..)) => *copies -= 1,
                _ => drop(self.rows.remove(&identity)),
            }
        }
        if let Some(cells) = after {
            let is_keyed = self.node.updates && !self.node.keys.is_empty();
            let copies = self.rows.get(&identity(cells)).filter(|_| !is_keyed).map_or(0, |(_, copies)| *copies);
            self.rows.insert(identity(cells), (cells.clone(), copies + 1));
        }
    }

    /// Returns the current rows in the query's order, or else by their values.
    fn sorted(&self) -> Vec<&Cells> {
        let mut rows: Vec<&Cells> =
            self.rows.values().flat_map(|(cells, copies)| std::iter::repeat_n(cells, *copies)).collect();
        let rank = self.columns.len();
        rows.sort_by(|one, other| {
            one.get(rank).compare(other.get(rank)).then(Value::Nested(one.view()).compare(Value::Nested(other.view())))
        });
        rows
    }

    fn heads(&self) -> Vec<(String, bool)> {
        let columns = self.columns.iter().map(|column| (column.name.clone(), column.ty.is_number()));
        self.has_signs.then(|| ("op".to_owned(), false)).into_iter().chain(columns).collect()
    }

    fn texts(&self, sign: Option<&str>, cells: &Cells) -> Vec<String> {
        let values = self
            .columns
            .iter()
            .zip(cells.values())
            .map(|(column, value)| Shown(value, &column.ty, &self.zone).to_string());
        sign.map(str::to_owned).into_iter().chain(values).collect()
    }

    fn json(&self, sign: Option<&str>, cells: &Cells) -> Vec<u8> {
        let mut line = sign.map(|sign| format!("{{\"op\":\"{sign}\",\"row\":")).unwrap_or_default().into_bytes();
        JsonWriter { separator: ' ', omits_null: false }.object(self.columns.iter().zip(cells.values()), &mut line);
        line.extend(if sign.is_some() { &b"}\n"[..] } else { b"\n" });
        line
    }

    fn print_changes(&mut self, rows: &[Row]) -> io::Result<()> {
        let changes = rows.iter().flat_map(Row::signed).map(|(sign, cells)| (self.has_signs.then_some(sign), cells));
        if self.is_json {
            return io::stdout()
                .write_all(&changes.flat_map(|(sign, cells)| self.json(sign, cells)).collect::<Vec<_>>());
        }
        let (rows, mut text): (Vec<_>, _) =
            (changes.map(|(sign, cells)| self.texts(sign, cells)).collect(), String::new());
        if self.layout.is_none() && !rows.is_empty() {
            text += &self.layout.insert(Layout::new(self.heads(), &rows)).head();
        }
        text.extend(self.layout.iter().flat_map(|layout| rows.iter().map(|row| layout.line(row))));
        io::stdout().write_all(text.as_bytes())
    }

    /// Replaces the table on a terminal by as much of the current rows as fits, or only erases it.
    fn draw(&mut self, shows_rows: bool) -> io::Result<()> {
        const FRAME_LINES: usize = 6;
        let Some(size) = rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|_| !self.is_json) else {
            return Ok(());
        };
        let (height, width) =
            if size.ws_row == 0 { (24, 80) } else { (usize::from(size.ws_row), usize::from(size.ws_col)) };
        let mut table = String::new();
        if shows_rows {
            let all = self.sorted();
            let shown: Vec<_> =
                all.iter().take(height.saturating_sub(FRAME_LINES)).map(|cells| self.texts(None, cells)).collect();
            table = Layout::table(self.heads(), &shown)
                + &format!("{} of {} rows; Ctrl-C ends the query", shown.len(), all.len());
        }
        let erase = "\x1b[A\x1b[2K".repeat(std::mem::replace(&mut self.drawn_lines, table.lines().count()));
        let lines: String = table.lines().flat_map(|line| [cut(line, width), "\n"]).collect();
        io::stdout().write_all(format!("\r{erase}{lines}").as_bytes()).and_then(|()| io::stdout().flush())
    }
}
