//! Generates the rows to back up.

use holdfast_mvcc::{Mutation, MvccClient};
use holdfast_types::{ByteCount, Fault, TableName};
use std::sync::Arc;

use holdfast_cli::context::Context;
use holdfast_cli::roles;

/// Bytes in a MiB.
pub(super) const MIB: u64 = 1024 * 1024;
/// The length of a row's value in bytes, typical of an application.
const VALUE_LENGTH: usize = 1000;
/// The number of rows per transaction.
const ROWS_AT_ONCE: u64 = 4000;

/// Writes about `size` bytes of rows, and returns the exact number of bytes.
pub(super) async fn fill(
    context: &Context,
    address: &str,
    key_file: Option<&str>,
    size: u64,
) -> Result<u64, Fault> {
    context
        .output
        .note(format!("writing {} of rows", ByteCount(size)));
    let net = match key_file {
        Some(path) => roles::keyed_net(&context.env, path).await?,
        None => Arc::clone(&context.env.net),
    };
    let client = MvccClient::new(net, address)?;
    let table: TableName = "bench.rows".parse()?;
    client.create_database(&table.database).await?;
    client.create_table(&table, "").await?;
    let mut row = 0u64;
    let mut bytes = 0u64;
    while bytes < size {
        let batch: Vec<Mutation> = (row..row + ROWS_AT_ONCE)
            .map(|row| Mutation::put(table.clone(), format!("row-{row:012}"), value(row)))
            .collect();
        row += ROWS_AT_ONCE;
        bytes += batch
            .iter()
            .map(|mutation| mutation.logical_len() as u64)
            .sum::<u64>();
        client.write(batch).await?;
    }
    Ok(bytes)
}

/// Returns random hexadecimal digits, which compress to about half, as text does.
pub(super) fn value(row: u64) -> Vec<u8> {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut state = row.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    (0..VALUE_LENGTH)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            DIGITS[(state >> 60) as usize]
        })
        .collect()
}
