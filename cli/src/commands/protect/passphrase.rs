//! The key of a new protection.

use holdfast_client::setup::make_passphrase;
use holdfast_client::v1;
use holdfast_types::Fault;
use std::path::Path;

use crate::args::{KeyArgs, ProtectArgs};
use crate::context::Context;
use crate::keys::{name_passphrase_file, read_keys};
use crate::own_cluster::{OwnCluster, can_write_in};
use crate::text_file::read_passphrase;

pub(super) enum KeyChoice {
    None,
    Given(v1::EncryptionKeys),
    /// The file for a passphrase, which is made if it does not exist.
    File(String),
}

impl KeyChoice {
    pub(super) async fn read(
        context: &Context,
        arguments: &ProtectArgs,
        name: &str,
        own: Option<&OwnCluster>,
    ) -> Result<Self, Fault> {
        let keys = &arguments.keys;
        if arguments.no_encryption {
            return Ok(Self::None);
        }
        let is_alone = keys.kms.is_empty() && keys.kms_file.is_none();
        if let Some(file) = keys
            .passphrase_file
            .as_ref()
            .filter(|file| is_alone && *file != "-" && !Path::new(file).exists())
        {
            return Ok(Self::File(file.clone()));
        }
        let home = std::env::var("HOME").ok();
        let home = home.filter(|home| can_write_in(Path::new(home)) && Path::new(home).is_dir());
        let directory = home
            .as_deref()
            .or(own.map(OwnCluster::directory))
            .unwrap_or(".");
        let given = read_keys(context, keys, None, true).await?;
        Ok(given.map_or_else(
            || Self::File(name_passphrase_file(directory, name)),
            Self::Given,
        ))
    }

    pub(super) fn file(&self) -> Option<&str> {
        match self {
            Self::File(path) => Some(path),
            Self::None | Self::Given(_) => None,
        }
    }

    pub(super) fn list_kms_keys(&self) -> Vec<&str> {
        match self {
            Self::Given(keys) => keys.kms.iter().map(String::as_str).collect(),
            Self::None | Self::File(_) => Vec::new(),
        }
    }

    /// Returns the keys as [`Self::keys`] does, but empty ones if the passphrase is still to be made.
    pub(super) async fn read_existing(
        &self,
        context: &Context,
    ) -> Result<Option<v1::EncryptionKeys>, Fault> {
        match self.file() {
            Some(path) if !Path::new(path).exists() => Ok(Some(v1::EncryptionKeys::default())),
            _ => self.keys(context).await,
        }
    }

    pub(super) fn describe(&self) -> String {
        match self {
            Self::None => "none".to_owned(),
            Self::Given(_) => "with your key".to_owned(),
            Self::File(path) => format!("with a passphrase in {path}"),
        }
    }

    /// Makes the passphrase if there is none, and has the user save it elsewhere.
    pub(super) async fn save(&self, context: &Context, asks_nothing: bool) -> Result<(), Fault> {
        let Some(path) = self.file() else {
            return Ok(());
        };
        if !Path::new(path).exists() {
            if let Some(directory) = Path::new(path)
                .parent()
                .and_then(Path::to_str)
                .filter(|parent| !parent.is_empty())
            {
                crate::roles::make_directory(&context.env, directory).await?;
            }
            let line = make_passphrase(context.env.entropy.as_ref()) + "\n";
            let written = context.env.disk.write_atomically(path, line.as_bytes());
            written.map_err(|error| {
                Fault::precondition(format!("cannot write {path}: {error}"))
                    .hint("name another file with --passphrase-file")
            })?;
        }
        context.output.warning(&format!("Keep a copy of {path} on another machine. Without it, nobody can restore these backups once this machine is lost."));
        if asks_nothing {
            return Ok(());
        }
        context.output.note(format!(
            "\n    {}\n",
            read_passphrase(&context.env, path, false).await?
        ));
        if context
            .confirm("Have you saved this passphrase somewhere else?".to_owned())
            .await
        {
            return Ok(());
        }
        Err(Fault::precondition("nothing was set up")
            .hint("save the passphrase, and run this command again"))
    }

    pub(super) async fn keys(
        &self,
        context: &Context,
    ) -> Result<Option<v1::EncryptionKeys>, Fault> {
        match self {
            Self::None => Ok(None),
            Self::Given(keys) => Ok(Some(keys.clone())),
            Self::File(path) => {
                read_keys(
                    context,
                    &KeyArgs {
                        passphrase_file: Some(path.clone()),
                        ..KeyArgs::default()
                    },
                    None,
                    true,
                )
                .await
            }
        }
    }
}
