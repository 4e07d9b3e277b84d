//! Applies the options of `protect` to a cluster that exists, or refuses them.

use holdfast_types::Fault;
use serde_json::json;
use std::fs;

use super::OwnCluster;
use super::files::{CONFIG, read_config};
use crate::args::ProtectArgs;
use crate::context::Context;

const PG_TOOLS: &str = "pg-tools";

impl OwnCluster {
    /// Refuses the options for a cluster of `protect`, if the command uses another.
    pub(crate) fn refuse_options(arguments: &ProtectArgs) -> Result<(), Fault> {
        // The variable serves other commands too.
        let has_typed_tools = arguments.pg_tools != std::env::var("HOLDFAST_PG_TOOLS").ok();
        let options = [
            ("--service", arguments.service),
            ("--restart", arguments.restart),
            ("--http-addr", arguments.http_addr.is_some()),
            (
                "--pg-tools",
                arguments.pg_tools.is_some() && has_typed_tools,
            ),
        ];
        match options.into_iter().find(|(_, is_given)| *is_given) {
            Some((option, _)) => Err(Fault::invalid(format!(
                "{option} is for a cluster that this command starts, and there is another"
            ))
            .hint("leave it out, and configure that cluster's processes")),
            None => Ok(()),
        }
    }

    /// Stores another directory of PostgreSQL's programs. Stops the process for that, or for `--restart`, and returns
    /// whether it did.
    pub(crate) async fn apply_options(
        &self,
        context: &Context,
        arguments: &ProtectArgs,
    ) -> Result<bool, Fault> {
        for (option, given, present) in [
            ("listen", &arguments.listen, &self.listen),
            ("http-addr", &arguments.http_addr, &self.console),
        ] {
            if given.as_ref().is_some_and(|given| given != present) {
                let message = format!(
                    "--{option} is for a new cluster, and the one in {} has {present}",
                    self.directory
                );
                return Err(Fault::invalid(message).hint(format!(
                    "leave it out; to change the address, edit {option} in {}, and run `{}`",
                    self.path(CONFIG),
                    self.write_command(&["--restart"])
                )));
            }
        }
        let has_changed =
            !arguments.dry_run && self.store_tools(context, arguments.pg_tools.as_deref())?;
        let must_stop = has_changed || arguments.restart;
        if must_stop {
            self.stop_process(context).await?;
        }
        Ok(must_stop)
    }

    /// Returns whether the configuration had another directory.
    fn store_tools(&self, context: &Context, directory: Option<&str>) -> Result<bool, Fault> {
        let Some(directory) = directory.and_then(|directory| std::path::absolute(directory).ok())
        else {
            return Ok(false);
        };
        let config = read_config(&self.directory);
        if config.get(PG_TOOLS).and_then(toml::Value::as_str) == directory.to_str() {
            return Ok(false);
        }
        if !directory.join("pg_dump").exists() {
            let message = format!("--pg-tools: {} has no pg_dump", directory.display());
            return Err(Fault::invalid(message).hint("name the directory of PostgreSQL's programs"));
        }
        let path = self.path(CONFIG);
        let text = fs::read_to_string(&path)
            .map_err(|error| Fault::precondition(format!("cannot read {path}: {error}")))?;
        let others = text
            .lines()
            .filter(|line| !line.trim_start().starts_with(PG_TOOLS));
        let others: Vec<&str> = others.collect();
        // A path is the same in JSON and in TOML.
        self.write(
            context,
            CONFIG,
            &format!("{}\n{PG_TOOLS} = {}\n", others.join("\n"), json!(directory)),
        )?;
        context.output.note(format!(
            "--pg-tools: the cluster uses {} from now on",
            directory.display()
        ));
        Ok(true)
    }
}
