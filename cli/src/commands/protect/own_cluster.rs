//! The cluster of one process that `protect` starts if there is no other. It is an ordinary, secure
//! `holdfast start --config`, whose files are all in one directory.

use holdfast_client::setup::make_passphrase;
use holdfast_client::{ControlApi, v1};
use holdfast_collection::{Reference, Scheme};
use holdfast_types::{ErrorCode, Fault, Secret};
use serde_json::json;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::args::{DEFAULT_COORDINATOR, ProtectArgs};
use crate::context::Context;
use crate::local_cluster::{KEY_FILE, state_home};
use crate::profile::Profile;
use crate::programs::find_holdfast;
use crate::server_address::ServerAddress;
use crate::{roles, typed_line};

const CONFIG: &str = "holdfast.toml";
const SERVICE: &str = "holdfast.service";
const LOG: &str = "holdfast.log";
const PID: &str = "holdfast.pid";
const PASSWORD: &str = "admin.password";
/// The user of the console.
const USER: &str = "admin";
/// The lifetime of the command line's token.
const TOKEN_MS: u64 = 365 * 24 * 3600 * 1000;
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct OwnCluster {
    directory: String,
    listen: String,
    console: String,
}

impl OwnCluster {
    /// Returns `None` if the command is to use another cluster.
    pub(super) async fn choose(
        context: &Context,
        arguments: &ProtectArgs,
    ) -> Result<Option<Self>, Fault> {
        let directory = arguments
            .data_dir
            .clone()
            .unwrap_or_else(|| format!("{}/holdfast/cluster", state_home()));
        let directory = std::path::absolute(&directory)
            .map_err(|error| Fault::invalid(format!("--data-dir: {error}")))?;
        let config: toml::Table = fs::read_to_string(directory.join(CONFIG))
            .ok()
            .and_then(|it| it.parse().ok())
            .unwrap_or_default();
        let setting = |key: &str| Some(config.get(key)?.as_str()?.to_owned());
        let own = Self {
            directory: directory.to_string_lossy().into_owned(),
            listen: setting("listen")
                .or(arguments.listen.clone())
                .unwrap_or(DEFAULT_COORDINATOR.to_owned()),
            console: setting("http-addr").unwrap_or(arguments.http_addr.clone()),
        };
        let is_own = match context.named_coordinators() {
            _ if arguments.data_dir.is_some() || arguments.listen.is_some() => true,
            [] => own.exists() || !context.is_listening(DEFAULT_COORDINATOR).await,
            named => own.exists() && named.contains(&own.listen),
        };
        Ok(is_own.then_some(own))
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    pub(super) fn exists(&self) -> bool {
        Path::new(&self.path(CONFIG)).exists()
    }

    fn write(&self, context: &Context, name: &str, text: &str) -> Result<(), Fault> {
        let written = context
            .env
            .disk
            .write_atomically(&self.path(name), text.as_bytes());
        written.map_err(|error| {
            Fault::precondition(format!("cannot write {}: {error}", self.path(name)))
                .hint("choose another --data-dir")
        })
    }

    /// Writes its files. It may use the files that the server's address and the collection name.
    pub(super) async fn create(
        &self,
        context: &Context,
        server: &ServerAddress,
        into: &str,
    ) -> Result<(), Fault> {
        for address in [&self.listen, &self.console] {
            if context.is_listening(address).await {
                return Err(
                    Fault::precondition(format!("another program listens on {address}"))
                        .hint("choose other addresses with --listen and --http-addr"),
                );
            }
        }
        roles::make_directory(&context.env, &self.directory).await?;
        roles::make_key(&context.env, &self.path(KEY_FILE)).await?;
        let dsn = server.dsn()?;
        let files = [
            dsn.root_certificates,
            dsn.client_certificate,
            dsn.client_key.map(|it| it.expose().to_owned()),
        ];
        let files = Vec::from_iter(files.into_iter().flatten().filter(|it| it.starts_with('/')));
        let directories = match into.parse::<Reference>()? {
            Reference::Store(uri) if uri.scheme() == Scheme::File => {
                vec![allow_beside(uri.place())]
            }
            _ => Vec::new(),
        };
        // These values are the same in JSON and in TOML.
        let settings = [
            ("single", json!(true)),
            ("secure", json!(true)),
            ("listen", json!(self.listen)),
            ("http-addr", json!(self.console)),
            ("data-dir", json!("data")),
            ("key-file", json!(KEY_FILE)),
            ("external-io-allow-dir", json!(directories)),
            ("external-io-allow-file", json!(files)),
        ];
        let settings = settings
            .into_iter()
            .filter(|(_, value)| *value != json!([]));
        let config = String::from_iter(settings.map(|(key, value)| format!("{key} = {value}\n")));
        self.write(
            context,
            SERVICE,
            &self.write_unit(&find_holdfast()?.to_string_lossy()),
        )?;
        self.write(context, CONFIG, &format!("# `holdfast protect` wrote this file. Changes take effect at the next start.\n{config}"))
    }

    fn write_unit(&self, program: &str) -> String {
        let quote = |text: &str| format!("{text:?}").replace('%', "%%").replace('$', "$$");
        format!(
            "[Unit]\nDescription=Holdfast, backups of PostgreSQL\nStartLimitIntervalSec=0\n\n\
             [Service]\nType=notify\nExecStart={} start --config {}\nEnvironmentFile=-{}\nRestart=on-failure\nRestartSec=2\n\n\
             [Install]\nWantedBy=default.target\n",
            quote(program),
            quote(&self.path(CONFIG)),
            self.path("environment").replace('%', "%%"),
        )
    }

    /// Starts the process unless it runs, and lets the user in. Returns a context with its key.
    pub(super) async fn start(&self, context: &Context) -> Result<Context, Fault> {
        let mut own = Context::new(
            context.env.clone(),
            context.output,
            vec![self.listen.clone()],
        );
        own.credentials.key_file = Some(self.path(KEY_FILE));
        Box::pin(own.choose_credentials()).await;
        let mut child = None;
        if !own.is_listening(&self.listen).await {
            let started = self.spawn(&find_holdfast()?).map_err(|error| {
                Fault::precondition(format!("cannot start the cluster: {error}"))
            })?;
            self.write(context, PID, &child.insert(started).id().to_string())?;
        }
        let (api, deadline) = (own.client()?, own.env.clock.monotonic() + START_TIMEOUT);
        while !own.is_listening(&self.listen).await
            || !api
                .cluster_status()
                .await?
                .workers
                .iter()
                .any(|it| it.connected)
        {
            if child
                .as_mut()
                .is_some_and(|it| !matches!(it.try_wait(), Ok(None)))
                || own.env.clock.monotonic() > deadline
            {
                let log = fs::read_to_string(self.path(LOG)).unwrap_or_default();
                let reason = log
                    .lines()
                    .rfind(|it| it.starts_with("error: "))
                    .unwrap_or("it does not answer");
                return Err(
                    Fault::precondition(format!("the cluster has not started: {reason}"))
                        .hint(format!("see {}", self.path(LOG))),
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if !Path::new(&self.path(PASSWORD)).exists() {
            self.admit_user(&own, &api).await?;
        }
        Ok(own)
    }

    fn spawn(&self, program: &Path) -> io::Result<Child> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.path(LOG))?;
        let mut command = Command::new(program);
        command
            .args(["start", "--config", &self.path(CONFIG)])
            .current_dir(&self.directory)
            .process_group(0);
        // Only the file configures it, as it will a service.
        for name in [
            "HOLDFAST_KEY_FILE",
            "HOLDFAST_HTTP_ADDR",
            "HOLDFAST_SECURE",
            "HOLDFAST_CERTS_DIR",
            "HOLDFAST_PASSPHRASE",
            "PGPASSWORD",
            "NOTIFY_SOCKET",
        ] {
            command.env_remove(name);
        }
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
    }

    /// Creates the user of the console, and logs the command line in unless it has a profile.
    async fn admit_user(&self, context: &Context, api: &dyn ControlApi) -> Result<(), Fault> {
        let password = make_passphrase(context.env.entropy.as_ref());
        let user = v1::PutUserRequest {
            name: USER.to_owned(),
            password: password.clone(),
            ..v1::PutUserRequest::default()
        };
        match api.put_user(user).await {
            Err(fault) if fault.code == ErrorCode::AlreadyExists => return Ok(()),
            other => other.map(drop)?,
        }
        api.grant_role(v1::RoleRequest {
            user: USER.to_owned(),
            role: "admin".to_owned(),
            source: String::new(),
        })
        .await?;
        self.write(context, PASSWORD, &(password + "\n"))?;
        let Some(path) = Profile::path().filter(|it| !Path::new(it).exists()) else {
            return Ok(());
        };
        let roles = vec![v1::RoleGrant {
            role: "admin".to_owned(),
            source: String::new(),
        }];
        let created = api
            .create_token(v1::CreateTokenRequest {
                name: String::new(),
                roles,
                lifetime_ms: TOKEN_MS,
            })
            .await?;
        let profile = Profile {
            coordinators: vec![self.listen.clone()],
            user: USER.to_owned(),
            expires: created.token.unwrap_or_default().expires,
            token: Secret::new(created.secret),
            authority: context.credentials.authority(&context.env).await?,
        };
        profile.write(&context.env, &path).await
    }

    pub(super) fn describe_plan(&self) -> String {
        format!(
            "a new one of a single process, in {}, with its console at http://{}/",
            self.directory, self.console
        )
    }

    /// Says how to open the console, and how to run the process as a service.
    pub(super) fn describe_use(&self) -> String {
        let (pid, unit) = (
            typed_line::quoted([self.path(PID).as_str()]),
            typed_line::quoted([self.path(SERVICE).as_str()]),
        );
        let enable = if rustix::process::geteuid().is_root() {
            format!("systemctl enable --now {unit}")
        } else {
            format!("systemctl --user enable --now {unit}\n  loginctl enable-linger")
        };
        format!(
            "\nThe console is at http://{}/. Log in as {USER}, with the password in {}.\n\n\
             The process does not survive a restart of this machine, unless it is a service:\n  kill $(cat {pid})\n  {enable}\n\
             If the store takes its credentials from variables, write them into {} first.",
            self.console,
            self.path(PASSWORD),
            self.path("environment"),
        )
    }
}

/// Returns the directory in which a collection and later ones beside it may lie.
fn allow_beside(collection: &str) -> String {
    let is_narrow = |parent: &&Path| {
        parent.parent().is_some()
            && std::env::var_os("HOME").is_none_or(|home| !Path::new(&home).starts_with(parent))
    };
    let parent = Path::new(collection).parent().filter(is_narrow);
    parent.map_or(collection.to_owned(), |it| {
        it.to_string_lossy().into_owned()
    })
}
