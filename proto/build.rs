//! Compiles the protocol files with protox, so that `protoc` is not needed.

#![allow(
    clippy::disallowed_methods,
    reason = "a build script runs where there is no Env"
)]

#[path = "build/json.rs"]
mod json;
#[path = "build/redact.rs"]
mod redact;

use std::error::Error;
use std::path::PathBuf;

const FILES: [&str; 8] = [
    "control.proto",
    "changes.proto",
    "copies.proto",
    "test_records.proto",
    "trends.proto",
    "worker.proto",
    "raft.proto",
    "mvcc.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from("proto");
    let files: Vec<PathBuf> = FILES
        .iter()
        .map(|file| root.join("holdfast/v1").join(file))
        .collect();
    for file in &files {
        println!("cargo::rerun-if-changed={}", file.display());
    }
    let mut compiler = protox::Compiler::new([&root])?;
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(&files)?;
    let pool = compiler.descriptor_pool();
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(
        out.join("descriptors.bin"),
        compiler.encode_file_descriptor_set(),
    )?;

    let builder = tonic_prost_build::configure()
        .bytes(".")
        .boxed(".holdfast.v1.Fault.kind")
        .btree_map(".holdfast.v1.TaskNotes.kinds")
        .btree_map("options");
    let builder = json::configure(builder, &pool)?;
    let (builder, debug) = redact::configure(builder, &pool)?;
    std::fs::write(out.join("redacted.rs"), debug)?;
    builder.compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}
