//! `cargo xtask week` compresses a week of fleet incidents into an hour. CI runs the same test with
//! a few events.

use clap::Args;

use crate::step::make_seed;
use crate::{Result, end_to_end};

/// The options of the week test.
#[derive(Debug, Args)]
pub(crate) struct WeekArguments {
    /// How many minutes to run events for; the startup and the final restores take extra time
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// The seed that determines the events; a new one each time by default
    #[arg(long)]
    seed: Option<u64>,
}

/// Runs the test, which prints each event.
pub(crate) fn run(arguments: &WeekArguments) -> Result<()> {
    let minutes = arguments.minutes;
    let seed = match arguments.seed {
        Some(seed) => seed,
        None => make_seed()?,
    };
    let variables = [
        ("HOLDFAST_WEEK_MINUTES", minutes.to_string()),
        ("HOLDFAST_WEEK_SEED", seed.to_string()),
    ];
    let played = end_to_end::run("week", &variables);
    played.map_err(|error| {
        let again = format!("cargo xtask week --minutes {minutes} --seed {seed}");
        format!("{error}; to reproduce: {again}").into()
    })
}
