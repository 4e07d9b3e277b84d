//! The copy of the audit log that `--audit-log` asks for.

use holdfast_coordinator::AuditSink;
use holdfast_types::Fault;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;

use crate::output::Output;

/// Returns a sink that appends to a file, or to stderr for `-`. It opens the file for each line, so
/// the file can be rotated by renaming it.
pub fn audit_sink(path: &str, output: Output) -> Result<AuditSink, Fault> {
    let path = path.to_owned();
    append(&path, "")?;
    Ok(AuditSink::new(move |line: &str| {
        if let Err(fault) = append(&path, &format!("{line}\n")) {
            output.warning(&fault.message);
        }
    }))
}

fn append(path: &str, text: &str) -> Result<(), Fault> {
    let written = match path {
        "-" => io::stderr().write_all(text.as_bytes()),
        path => File::options()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path)
            .and_then(|mut file| file.write_all(text.as_bytes())),
    };
    written.map_err(|error| {
        let message = format!("cannot write the audit log {path}: {error}");
        Fault::invalid(message).hint("give --audit-log a writable file")
    })
}
