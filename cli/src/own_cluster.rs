//! The cluster of one process that `protect` starts if there is no other. It is an ordinary, secure
//! `holdfast start --config`, whose files are all in one directory.

mod changes;
mod files;
mod login;
mod process;
mod service;
mod variables;

pub(crate) use self::service::Service;
pub(crate) use self::variables::Variables;

use holdfast_collection::{Reference, Scheme};
use holdfast_env::PathUse;
use holdfast_postgres_local::server_address::ServerAddress;
use holdfast_types::{ErrorCode, Fault};
use rustix::fs::{Access, access};
use serde_json::json;
use std::fs;
use std::path::Path;

use self::files::{
    CONFIG, ENVIRONMENT, SERVICE, TEMPORARY, default_directory, path_in, read_config,
};
use crate::args::{DEFAULT_COORDINATOR, ProtectArgs};
use crate::commands::start::first_admin::{ADMIN, PASSWORD_FILE};
use crate::context::Context;
use crate::local_cluster::KEY_FILE;
use crate::{roles, typed_line};

const DEFAULT_CONSOLE: &str = "127.0.0.1:7480";

pub(crate) struct OwnCluster {
    directory: String,
    listen: String,
    console: String,
}

impl OwnCluster {
    /// Returns the cluster that exists or is to be made, or `None` if `protect` is to use another.
    pub(crate) async fn choose(
        context: &Context,
        arguments: &ProtectArgs,
    ) -> Result<Option<Self>, Fault> {
        if let Some(own) = Self::find(context, arguments.data_dir.as_deref())? {
            return Ok(Some(own));
        }
        let mut own = Self::read(arguments.data_dir.as_deref())?;
        let is_chosen = arguments.data_dir.is_some() || arguments.listen.is_some();
        if !own.exists() {
            own.listen = arguments.listen.clone().unwrap_or(own.listen);
            own.console = arguments
                .http_addr
                .as_deref()
                .unwrap_or(DEFAULT_CONSOLE)
                .to_owned();
        }
        let is_alone = context.named_coordinators().is_empty()
            && !context.is_listening(DEFAULT_COORDINATOR).await;
        Ok((is_chosen || is_alone).then_some(own))
    }

    /// Returns the existing cluster in a directory, or else the one that the command talks to.
    pub(crate) fn find(context: &Context, directory: Option<&str>) -> Result<Option<Self>, Fault> {
        let of_profile = context
            .profile()
            .and_then(|profile| profile.directory.as_deref());
        let own = Self::read(directory.or(of_profile))?;
        let named = context.named_coordinators();
        let is_meant = directory.is_some() || named.is_empty() || named.contains(&own.listen);
        Ok((own.exists() && is_meant).then_some(own))
    }

    fn read(directory: Option<&str>) -> Result<Self, Fault> {
        let directory = directory.map_or_else(default_directory, str::to_owned);
        let directory = std::path::absolute(&directory)
            .map_err(|error| Fault::invalid(format!("--data-dir: {error}")))?;
        let directory = directory.to_string_lossy().trim_end_matches('/').to_owned();
        let config = read_config(&directory);
        let setting = |key: &str| Some(config.get(key)?.as_str()?.to_owned());
        Ok(Self {
            listen: setting("listen").unwrap_or(DEFAULT_COORDINATOR.to_owned()),
            console: setting("http-addr").unwrap_or_default(),
            directory,
        })
    }

    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    fn path(&self, name: &str) -> String {
        path_in(&self.directory, name)
    }

    pub(crate) fn exists(&self) -> bool {
        Path::new(&self.path(CONFIG)).exists()
    }

    fn write(&self, context: &Context, name: &str, text: &str) -> Result<(), Fault> {
        let path = self.path(name);
        let written = context.env.disk.write_atomically(&path, text.as_bytes());
        written.map_err(|error| {
            Fault::precondition(format!("cannot write {path}: {error}"))
                .hint("choose another --data-dir")
        })
    }

    fn read_variables(&self) -> Variables {
        Variables::parse(&fs::read_to_string(self.path(ENVIRONMENT)).unwrap_or_default())
    }

    /// Fails if the cluster could not be made.
    pub(crate) async fn check_place(&self, context: &Context) -> Result<(), Fault> {
        if !can_write_in(Path::new(&self.directory)) {
            let message = format!("cannot write in {}", self.directory);
            return Err(Fault::precondition(message)
                .hint("name a directory that survives a restart with --data-dir"));
        }
        for address in [&self.listen, &self.console] {
            if context.is_listening(address).await {
                return Err(
                    Fault::precondition(format!("another program listens on {address}"))
                        .hint("choose other addresses with --listen and --http-addr"),
                );
            }
        }
        if Path::new(&self.directory).parent() == Some(&std::env::temp_dir().join("holdfast")) {
            context.output.warning(&format!(
                "this user has no home, and {} may not survive a restart: choose a --data-dir",
                self.directory
            ));
        }
        Ok(())
    }

    /// Writes the cluster's files. The configuration lets the cluster use the paths that the
    /// servers' addresses and the collection name.
    pub(crate) async fn create(
        &self,
        context: &Context,
        servers: &[&ServerAddress],
        into: &str,
        pg_tools: Option<&str>,
    ) -> Result<(), Fault> {
        roles::make_directory(&context.env, &self.directory).await?;
        roles::make_key(&context.env, &self.path(KEY_FILE)).await?;
        let mut files = Vec::new();
        for server in servers {
            let dsn = server.dsn()?;
            files.extend([
                dsn.root_certificates,
                dsn.client_certificate,
                dsn.client_key.map(|key| key.expose().to_owned()),
                dsn.password_file,
            ]);
        }
        let files: Vec<_> = files
            .into_iter()
            .flatten()
            .filter(|file| file.starts_with('/'))
            .collect();
        let directories = match into.parse::<Reference>()? {
            Reference::Store(uri) if uri.scheme() == Scheme::File => {
                vec![allow_beside(uri.place())]
            }
            _ => Vec::new(),
        };
        let pg_tools = pg_tools.and_then(|directory| std::path::absolute(directory).ok());
        // These values are the same in JSON and in TOML.
        let settings = [
            ("single", json!(true)),
            ("listen", json!(self.listen)),
            ("http-addr", json!(self.console)),
            ("data-dir", json!("data")),
            ("key-file", json!(KEY_FILE)),
            ("pg-tools", json!(pg_tools)),
            ("external-io-allow-dir", json!(directories)),
            ("external-io-allow-file", json!(files)),
        ];
        let settings = settings
            .into_iter()
            .filter(|(_, value)| *value != json!([]) && !value.is_null());
        let config: String = settings
            .map(|(key, value)| format!("{key} = {value}\n"))
            .collect();
        self.write(context, CONFIG, &format!("# `holdfast protect` wrote this file. Changes take effect at the next start.\n{config}"))?;
        self.write(context, SERVICE, &service::write_unit(&self.directory)?)
    }

    /// Replaces the advice for a path that the cluster refuses, because nobody types its flags.
    pub(crate) fn explain_refused_path(&self, fault: Fault) -> Fault {
        let hint = fault.hint.as_deref().unwrap_or_default();
        let flags = [PathUse::Collection, PathUse::File].map(PathUse::flag);
        let Some(flag) = flags.into_iter().find(|flag| hint.contains(flag)) else {
            return fault;
        };
        fault.hint(format!(
            "add the path to the list {} in {}, and run this command again with --restart",
            flag.trim_start_matches('-'),
            self.path(CONFIG)
        ))
    }

    /// Adds the environment variables that the cluster's process lacks. A running process is
    /// stopped, so that its next start reads them.
    pub(crate) async fn add_variables(
        &self,
        context: &Context,
        mut needed: Variables,
    ) -> Result<(), Fault> {
        // A container's /tmp may be too small for the worker's files.
        needed.set_if_missing("TMPDIR", self.path(TEMPORARY));
        roles::make_directory(&context.env, &self.path(TEMPORARY)).await?;
        let present = self.read_variables();
        let missing = needed.missing_from(&present);
        if missing.is_empty() {
            return Ok(());
        }
        let text = fs::read_to_string(self.path(ENVIRONMENT)).unwrap_or_default();
        let text = format!("{}\n{}", text.trim_end(), missing.write());
        self.write(context, ENVIRONMENT, text.trim_start())?;
        let names = missing.list_of_providers();
        if names.is_empty() {
            return Ok(());
        }
        context.output.note(format!(
            "{} keeps {} for the cluster",
            self.path(ENVIRONMENT),
            names.join(", ")
        ));
        if names.contains(&"AWS_SESSION_TOKEN") {
            context.output.warning("the credentials in AWS_SESSION_TOKEN will expire, and backups will then fail: give the cluster lasting ones");
        }
        self.stop_process(context).await
    }

    /// Returns whether `protect` is to install a service. By default it does where systemd runs, unless the
    /// process is running already, perhaps under another supervisor.
    pub(crate) async fn needs_service(&self, context: &Context, arguments: &ProtectArgs) -> bool {
        if Service::find(&self.directory).is_some() {
            return false;
        }
        // Without a server, the command must bring a stopped cluster back, whatever systemd says.
        let is_default =
            !arguments.no_service && !arguments.words.is_empty() && Service::is_possible();
        arguments.service || is_default && !context.is_listening(&self.listen).await
    }

    /// Installs the cluster's service, after [`Service::prepare`]. A running background process is stopped.
    pub(crate) async fn install_service(&self, context: &Context) -> Result<(), Fault> {
        let service = Service::install(&self.directory)?;
        context.output.note(format!(
            "installed the service {}, which starts at boot",
            service.name()
        ));
        self.stop_process(context).await
    }

    /// Starts the process unless it runs, and lets the user in. Returns a context with its key.
    pub(crate) async fn start(&self, context: &Context) -> Result<Context, Fault> {
        let mut own = Context::new(
            context.env.clone(),
            context.output,
            vec![self.listen.clone()],
        );
        own.credentials.key_file = Some(self.path(KEY_FILE));
        Box::pin(own.choose_credentials()).await;
        if !Path::new(&self.path(ENVIRONMENT)).exists() {
            self.add_variables(context, Variables::needed_for(&[]))
                .await?;
        }
        self.run_process(&own).await?;
        self.log_in(&own).await?;
        Ok(own)
    }

    /// Stops the process for good, and logs the command line out. Its files stay.
    pub(crate) async fn retire(&self, context: &Context) -> Result<(), Fault> {
        self.stop_process(context).await?;
        Service::find(&self.directory)
            .map(Service::remove)
            .transpose()?;
        match self.find_profile() {
            Some(path) => fs::remove_file(&path)
                .map_err(|error| Fault::precondition(format!("cannot remove {path}: {error}"))),
            None => Ok(()),
        }
    }

    /// Names the cluster's service, or else its background process.
    pub(crate) fn describe_process(&self) -> String {
        Service::find(&self.directory).map_or("the background process".to_owned(), |service| {
            format!("the service {}", service.name())
        })
    }

    pub(crate) fn describe_plan(&self, is_service: bool) -> String {
        let kind = if is_service {
            ", as a service of systemd"
        } else {
            ""
        };
        format!(
            "a new one of a single process{kind}, in {}, with its console at http://{}/",
            self.directory, self.console
        )
    }

    /// Says how to reach the cluster, and how to have it start at boot if it does not.
    pub(crate) fn describe_use(&self) -> String {
        let mut text = format!(
            "\nThe console is at http://{}/. Log in as {ADMIN}, with the password in {}.",
            self.console,
            self.path(PASSWORD_FILE),
        );
        if self.find_profile().is_none() {
            text += &format!(
                "\nOther commands reach this cluster after:\n  export HOLDFAST_COORDINATOR={} HOLDFAST_KEY_FILE={}",
                self.listen,
                typed_line::quoted([self.path(KEY_FILE).as_str()]),
            );
        }
        if Service::find(&self.directory).is_none() {
            let (remedy, options) = if Service::is_possible() {
                ("Make it a service", &["--service"][..])
            } else {
                (
                    "systemd does not run here, so have cron's @reboot or your supervisor run",
                    &[][..],
                )
            };
            text += &format!(
                "\n\nThe process does not survive a restart of this machine. {remedy}:\n  {}",
                self.write_command(options),
            );
        }
        text
    }

    /// Returns the `protect` command for this cluster alone.
    fn write_command(&self, options: &[&str]) -> String {
        let mut words = [&["protect"], options].concat();
        if self.directory != default_directory() {
            words.extend(["--data-dir", &self.directory]);
        }
        typed_line::command(words)
    }
}

/// Starts the cluster that `protect` made, if the command line is logged in to it, and it is down.
pub(crate) async fn start_if_stopped(context: &Context) -> Result<(), Fault> {
    let own = OwnCluster::find(context, None)?;
    let Some(own) = own.filter(|own| own.find_profile().is_some()) else {
        return Ok(());
    };
    if !context.is_listening(&own.listen).await {
        let note = format!(
            "starting the cluster in {}, which is not running",
            own.directory
        );
        context.output.note(note);
        Box::pin(own.start(context)).await?;
    }
    Ok(())
}

/// Says how to start the cluster, if an error comes from one that `protect` made and that is down.
pub(crate) async fn explain_silence(context: &Context, fault: Fault) -> Fault {
    if fault.code != ErrorCode::Unavailable || context.lacks_cluster() {
        return fault;
    }
    let own = match OwnCluster::find(context, None) {
        Ok(Some(own)) if fault.message.contains(&own.listen) => own,
        _ => return fault,
    };
    if context.is_listening(&own.listen).await {
        return fault;
    }
    fault.hint(format!(
        "the cluster in {} is not running, so nothing is protected: start it with `{}`, \
         and add --service to have it start at boot",
        own.directory,
        own.write_command(&[]),
    ))
}

/// Returns whether this user can write in a directory, or make it.
pub(crate) fn can_write_in(directory: &Path) -> bool {
    let nearest = directory.ancestors().find(|ancestor| ancestor.exists());
    nearest.is_some_and(|ancestor| ancestor.is_dir() && access(ancestor, Access::WRITE_OK).is_ok())
}

/// Returns the directory in which a collection and later ones beside it may lie.
fn allow_beside(collection: &str) -> String {
    let is_narrow = |parent: &&Path| {
        parent.parent().is_some()
            && std::env::var_os("HOME").is_none_or(|home| !Path::new(&home).starts_with(parent))
    };
    let parent = Path::new(collection).parent().filter(is_narrow);
    parent.map_or(collection.to_owned(), |parent| {
        parent.to_string_lossy().into_owned()
    })
}
