//! A table that is cheap to load. The server computes no value, and `COPY FREEZE` saves the vacuum.

use holdfast_types::Fault;
use std::hash::{DefaultHasher, Hasher};
use std::str::FromStr;

use crate::postgres::data::WORDS;
use crate::postgres::server::Server;

/// The bytes of a row's text.
const TEXT_BYTES: usize = 400;
/// The bytes of a row in the table's file.
const ROW_BYTES: u64 = 455;
/// The texts are cut from this many random words, which exceed the window of a compressor.
const POOL_WORDS: u64 = 1 << 21;
const ROWS_PER_CHUNK: u64 = 2048;

/// The table `events`, in a database of its own.
pub(super) struct EventTable<'a> {
    server: &'a Server,
    pub(super) database: String,
    pub(super) rows: u64,
}

impl<'a> EventTable<'a> {
    pub(super) async fn create(server: &'a Server, name: &str, bytes: u64) -> Result<Self, Fault> {
        let database = server.create(name).await?;
        let rows = bytes.div_ceil(ROW_BYTES);
        let statements = [
            "BEGIN",
            "CREATE TABLE events (id bigint NOT NULL, views bigint DEFAULT 0, body text) WITH (autovacuum_enabled = off)",
            "COPY events (id, body) FROM STDIN (FREEZE)",
            "COMMIT",
            "ALTER TABLE events ADD PRIMARY KEY (id)",
            "ANALYZE events (id)",
        ];
        let psql = server.psql(Some(&database), &statements.map(str::to_owned));
        psql.feed(generate_rows(rows)).await?;
        Ok(Self {
            server,
            database,
            rows,
        })
    }

    pub(super) async fn run_sql(&self, statement: &str) -> Result<String, Fault> {
        self.server
            .run_sql(Some(&self.database), &[statement.to_owned()])
            .await
    }

    pub(super) async fn read_number<T: FromStr>(&self, query: &str) -> Result<T, Fault> {
        parse_number(&self.run_sql(query).await?)
    }
}

pub(super) fn parse_number<T: FromStr>(text: &str) -> Result<T, Fault> {
    text.parse()
        .map_err(|_| Fault::internal(format!("psql returned \"{text}\" instead of a number")))
}

/// Returns chunks of rows in COPY's text format. The keys start at 0.
fn generate_rows(rows: u64) -> impl Iterator<Item = Vec<u8>> {
    let words: Vec<&str> = WORDS.split(',').collect();
    let mut pool = Vec::new();
    for number in 0..POOL_WORDS.min(rows * TEXT_BYTES as u64) {
        pool.extend_from_slice(words[hash_number(number) % words.len()].as_bytes());
        pool.push(b' ');
    }
    (0..rows)
        .step_by(ROWS_PER_CHUNK as usize)
        .map(move |first| {
            let mut chunk = Vec::new();
            for id in first..rows.min(first + ROWS_PER_CHUNK) {
                let start = hash_number(id) % (pool.len() - TEXT_BYTES);
                chunk.extend_from_slice(format!("{id}\t").as_bytes());
                chunk.extend_from_slice(&pool[start..start + TEXT_BYTES]);
                chunk.push(b'\n');
            }
            chunk
        })
}

fn hash_number(number: u64) -> usize {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(number);
    hasher.finish() as usize
}
