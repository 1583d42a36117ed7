//! The Nexmark queries give PostgreSQL's results.

use std::fs;

use tidemill_sql::Session;
use tidemill_test_servers::{Folder, Postgres};

use crate::program::{FAST_PATHS, as_strings, assert_same_rows, ended, program, rows, types, with_stack};

/// At this rate, the events take 80 s around midnight, and no two have the same time.
const EVENTS: [(&str, &str); 2] = [("$COUNT", "8000"), ("$RATE", "100")];

/// The tables, and the functions that PostgreSQL spells differently.
const POSTGRES: &str = "
    CREATE TABLE person AS SELECT (e->>'id')::int8 id, e->>'name' AS name, e->>'city' city, e->>'state' state,
      (e->>'dateTime')::timestamp ts FROM (SELECT line->'person' e FROM events WHERE line->>'event_type' = '0') t;
    CREATE TABLE auction AS SELECT (e->>'id')::int8 id, e->>'itemName' item, e->>'description' description,
      (e->>'initialBid')::int8 opening, (e->>'reserve')::int8 reserve, (e->>'dateTime')::timestamp ts,
      (e->>'expires')::timestamp expires, (e->>'seller')::int8 seller, (e->>'category')::int8 category, e->>'extra' extra
      FROM (SELECT line->'auction' e FROM events WHERE line->>'event_type' = '1') t;
    CREATE TABLE bid AS SELECT (e->>'auction')::int8 auction, (e->>'bidder')::int8 bidder, (e->>'price')::int8 price,
      e->>'channel' channel, e->>'url' url, (e->>'dateTime')::timestamp ts, e->>'extra' extra
      FROM (SELECT line->'bid' e FROM events WHERE line->>'event_type' = '2') t;
    CREATE TABLE labels AS SELECT number, 'label ' || number AS label FROM generate_series(0, 1200) number;
    CREATE FUNCTION slide(timestamp, int) RETURNS int8 RETURN floor(extract(epoch FROM $1) / $2);
    CREATE FUNCTION date_format(timestamp, text) RETURNS text
      RETURN to_char($1, CASE $2 WHEN 'HH:mm' THEN 'HH24:MI' ELSE 'YYYY-MM-DD' END);
    CREATE FUNCTION regexp_extract(text, text, int) RETURNS text RETURN (regexp_match($1, $2))[$3];
    CREATE FUNCTION split_index(text, text, int) RETURNS text RETURN split_part($1, $2, $3 + 1);";

/// Generates the events, and loads them into PostgreSQL. Returns the definitions of the tables.
fn prepare(folder: &Folder, postgres: &Postgres) -> String {
    let tables = include_str!("../nexmark/tables.sql").replace("$EVENTS", "events").replace("$LABELS", "labels.csv");
    let generate =
        EVENTS.iter().fold(include_str!("../nexmark/generate.sql").to_owned(), |it, (a, b)| it.replace(a, b));
    ended(program(&folder.path("")).args(["-p", "1", "-e", &format!("{tables}{generate}")])).unwrap();
    let labels: String = (0..=1200).flat_map(|number| [format!("{number},label {number}\n")]).collect();
    fs::write(folder.path("labels.csv"), labels).unwrap();
    postgres.sql("CREATE TABLE events (line json)");
    let files = fs::read_dir(folder.path("events")).unwrap().map(|entry| entry.unwrap().path());
    for file in files.filter(|path| path.extension().is_some_and(|ending| ending == "json")) {
        postgres.sql(&format!("\\copy events FROM '{}'", file.display()));
    }
    postgres.sql(POSTGRES);
    tables
}

fn expected(postgres: &Postgres, query: &str, types: &[String]) -> Vec<String> {
    let names: Vec<_> = (0..types.len()).map(|at| format!("c{at}")).collect();
    let spelled = |(name, ty): (&String, &String)| {
        if ty.starts_with("TIMESTAMP") { format!("to_char({name}, 'YYYY-MM-DD HH24:MI:SS.MS')") } else { name.clone() }
    };
    let values: Vec<_> = names.iter().zip(types).map(spelled).collect();
    let query = format!("SELECT {} FROM ({query}) AS answer ({})", values.join(", "), names.join(", "));
    postgres.sql(&query).lines().map(str::to_owned).collect()
}

#[test]
fn nexmark_gives_the_results_of_postgres() {
    with_stack(|| {
        let (folder, postgres, mut session) = (Folder::default(), Postgres::start(), Session::default());
        let tables = prepare(&folder, &postgres);
        session.prepare(&tables).unwrap();
        let settings = [
            "SET 'state.backend.type' = 'hashmap';",
            "SET 'table.exec.mini-batch.enabled' = 'true'; SET 'table.exec.mini-batch.allow-latency' = '50 ms';",
            "SET 'state.backend.type' = 'rocksdb';",
        ];
        let queries: Vec<_> = include_str!("../nexmark/queries.sql").split("\n\n").collect();
        assert_eq!(queries.len(), 23);
        for (text, settings) in queries.into_iter().zip(settings.into_iter().cycle()) {
            let (query, for_postgres) = text.split_once("-- PostgreSQL").unwrap_or((text, text));
            let types = types(&session, query).expect(query);
            for paths in ["", FAST_PATHS] {
                let script = format!("{paths}{tables}{settings}{}", as_strings(query, types.len()));
                let actual = rows(program(&folder.path("")).args(["-p", "2"]), &script).expect(query);
                assert!(!actual.is_empty(), "{query}");
                let actual = actual.iter().map(|row| row.join("|")).collect();
                assert_same_rows(actual, expected(&postgres, for_postgres, &types), query);
            }
        }
    });
}
