//! The parts of `export`, `query` and `open` that run in this process. A worker computes the rows.

mod destination;
mod remote;
mod result;

pub(crate) use destination::ExportOutput;
pub(crate) use remote::RemoteExport;
pub(crate) use result::{ResultStyle, SpooledResult};
