//! `holdfast demo`: a cluster on this machine backs up, pauses, loses a worker and its leader,
//! resumes, and restores a point in time. The result is compared with the source's own history. The
//! demo leaves nothing behind, however it ends.

mod bank;
mod child_node;
mod compare;
mod faults;
mod report;
mod script;
mod thread_node;
mod world;

pub use child_node::ChildNode;
pub use thread_node::{Start, ThreadNode};

use holdfast_node::{LogFormat, init_logging};
use holdfast_types::Fault;
use std::path::Path;

use self::faults::local_error;
use self::report::DemoReport;
use crate::args::DemoArgs;
use crate::context::Context;
use crate::exit::Exit;

pub async fn run(context: &Context, arguments: DemoArgs) -> Result<Exit, Fault> {
    // The log output of killed nodes would drown the demo's own. HOLDFAST_LOG enables it again.
    init_logging(LogFormat::Text, "off");
    let directory = tempfile::Builder::new()
        .prefix("holdfast-demo-")
        .tempdir()
        .map_err(|error| local_error("make a temporary directory", &error))?;
    let outcome = run_story(context, &arguments, directory.path()).await;
    let removed = directory
        .close()
        .map_err(|error| local_error("remove the temporary directory", &error));
    match outcome {
        Ok(exit) => removed.map(|()| exit),
        Err(fault) => {
            context.output.error(&fault);
            context.output.note("demo: failed");
            Ok(Exit::Failed)
        }
    }
}

/// Runs the demo. All of its nodes are gone when this returns, even after an interrupt.
async fn run_story(
    context: &Context,
    arguments: &DemoArgs,
    directory: &Path,
) -> Result<Exit, Fault> {
    let mut report = DemoReport::new(context);
    let running = Box::pin(script::run_script(
        context,
        arguments,
        directory,
        &mut report,
    ));
    tokio::select! {
        biased;
        () = crate::roles::interrupted() => {
            context.output.note("demo: interrupted");
            Ok(Exit::Interrupted)
        }
        told = running => {
            told?;
            report.end();
            Ok(Exit::Ok)
        }
    }
}
