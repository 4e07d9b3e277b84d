//! Converts key arguments on the command line to the keys of a request.

use holdfast_client::{ControlApi, v1};
use holdfast_types::Fault;
use std::num::NonZeroU64;

use crate::args::{KeyArgs, NewKeyArgs, RawAddress};
use crate::collection_uri::place_of;
use crate::context::Context;
use crate::text_file::{self, read_passphrase};

/// Returns the keys that a command was given, or `None` if there are none. `is_new` means that the
/// passphrase has not encrypted anything yet, so a prompt asks for it twice.
pub(crate) async fn read_keys(
    context: &Context,
    arguments: &KeyArgs,
    kdf: Option<&str>,
    is_new: bool,
) -> Result<Option<v1::EncryptionKeys>, Fault> {
    let passphrase = match (&arguments.passphrase_file, arguments.passphrase) {
        (Some(file), _) => Some(read_passphrase(&context.env, file, is_new).await?),
        (None, true) => Some(ask_for_passphrase(is_new)?),
        (None, false) => arguments
            .environment
            .as_ref()
            .map(|text| text.expose().to_owned()),
    };
    let kms = read_uris(context, &arguments.kms, arguments.kms_file.as_deref()).await?;
    Ok(keys(passphrase, kms, kdf))
}

/// Returns the keys of the schedule that a command names, or else the keys that it was given.
pub(crate) async fn read_given_keys(
    context: &Context,
    arguments: &KeyArgs,
    schedule: Option<NonZeroU64>,
) -> Result<Option<v1::EncryptionKeys>, Fault> {
    match schedule {
        Some(schedule) => Ok(Some(v1::EncryptionKeys {
            schedule: schedule.get(),
            ..v1::EncryptionKeys::default()
        })),
        None => read_keys(context, arguments, None, false).await,
    }
}

/// Returns the file in which `protect` keeps the passphrase of a source.
pub(crate) fn name_passphrase_file(directory: &str, source: &str) -> String {
    format!("{directory}/holdfast-{source}.passphrase")
}

/// Returns the file with a source's passphrase, if `protect` has written one for this user.
pub(crate) fn find_passphrase_file(source: &str) -> Option<String> {
    let file = name_passphrase_file(&std::env::var("HOME").ok()?, source);
    std::path::Path::new(&file).is_file().then_some(file)
}

/// Reads the passphrase that `protect` has made for a collection, if it is in the home directory. A job in
/// this process needs it, because the cluster gives out no keys.
pub(crate) async fn read_passphrase_of_protect(
    context: &Context,
    collection: &str,
) -> Result<Option<v1::EncryptionKeys>, Fault> {
    // Without an answer, the job asks for the passphrase as usual.
    let listing = async {
        let api = context.client()?;
        Ok::<_, Fault>((api.list_schedules().await?, api.list_sources().await?))
    };
    let (mut listed, registered) = listing.await.unwrap_or_default();
    // A manual backup has the keys of its source's schedule.
    let has_backups_there = |name: &str| {
        let own = registered
            .sources
            .iter()
            .filter(|source| source.name == name);
        let mut collections = own.flat_map(|source| &source.collections);
        collections.any(|own| own.stores.first().is_some_and(|store| store == collection))
    };
    listed.schedules.retain(|schedule| {
        schedule.keys.as_ref().is_some_and(|keys| keys.passphrase)
            && (schedule.into == collection || has_backups_there(&schedule.source))
    });
    let schedules = listed.schedules;
    let mut sources = schedules.iter().map(|schedule| schedule.source.as_str());
    let Some(file) = sources.find_map(find_passphrase_file) else {
        return Ok(None);
    };
    context
        .output
        .note(format!("with the passphrase in {file}"));
    let passphrase = read_passphrase(&context.env, &file, false).await?;
    Ok(keys(Some(passphrase), Vec::new(), None))
}

/// Returns the keys with which a command reads a collection: the given ones, or else those of the
/// schedule that writes there, if the caller may use them.
pub(crate) async fn choose_keys(
    api: &dyn ControlApi,
    given: Option<v1::EncryptionKeys>,
    collection: &str,
) -> Option<v1::EncryptionKeys> {
    if given.is_some() {
        return given;
    }
    // After an error here, the command's own request reports it, or asks for a key.
    let mut schedules = api.list_schedules().await.ok()?.schedules;
    schedules.retain(|schedule| schedule.keys.is_some());
    if schedules.is_empty() {
        return None;
    }
    let roles = api.who_am_i().await.ok()?.roles;
    schedules.retain(|schedule| {
        let mut admin = roles.iter().filter(|grant| grant.role == "admin");
        admin.any(|grant| grant.source.is_empty() || grant.source == schedule.source)
    });
    let schedule = find_writer(api, &schedules, collection).await?;
    Some(v1::EncryptionKeys {
        schedule: schedule.id,
        if_needed: true,
        ..v1::EncryptionKeys::default()
    })
}

/// Finds a schedule that writes or copies to a collection.
pub(crate) async fn find_writer<'a>(
    api: &dyn ControlApi,
    schedules: &'a [v1::Schedule],
    collection: &str,
) -> Option<&'a v1::Schedule> {
    let connections = api
        .list_connections("")
        .await
        .unwrap_or_default()
        .connections;
    let place = resolve_place(collection, &connections);
    schedules.iter().find(|schedule| {
        let copy = schedule.copy.as_ref().and_then(|copy| copy.stores.first());
        let mut stores = copy.into_iter().chain([&schedule.into]);
        stores.any(|store| resolve_place(store, &connections) == place)
    })
}

/// Returns the place of a store, also if it is named by a connection.
fn resolve_place(uri: &str, connections: &[v1::Connection]) -> String {
    let resolved = uri.strip_prefix("external://").and_then(|rest| {
        let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
        let connection = connections
            .iter()
            .find(|connection| connection.name == name)?;
        Some(format!(
            "{}/{path}",
            place_of(&connection.uri).trim_end_matches('/')
        ))
    });
    let place = resolved.unwrap_or_else(|| place_of(uri));
    place.trim_end_matches('/').to_owned()
}

/// Returns the keys that a command adds.
pub(crate) async fn further(
    context: &Context,
    arguments: &NewKeyArgs,
) -> Result<Option<v1::EncryptionKeys>, Fault> {
    let passphrase = match &arguments.new_passphrase_file {
        Some(file) => Some(read_passphrase(&context.env, file, true).await?),
        None => None,
    };
    let file = arguments.new_kms_file.as_deref();
    let kms = read_uris(context, &arguments.new_kms, file).await?;
    Ok(keys(passphrase, kms, arguments.new_kdf.as_deref()))
}

fn keys(
    passphrase: Option<String>,
    kms: Vec<String>,
    kdf: Option<&str>,
) -> Option<v1::EncryptionKeys> {
    let passphrase = passphrase.filter(|text| !text.is_empty());
    if passphrase.is_none() && kms.is_empty() && kdf.is_none() {
        return None;
    }
    Some(v1::EncryptionKeys {
        passphrase: passphrase.unwrap_or_default(),
        kms,
        kdf: kdf.unwrap_or_default().to_owned(),
        ..v1::EncryptionKeys::default()
    })
}

async fn read_uris(
    context: &Context,
    given: &[RawAddress],
    file: Option<&str>,
) -> Result<Vec<String>, Fault> {
    let mut uris: Vec<String> = given.iter().map(|uri| uri.expose().to_owned()).collect();
    if let Some(file) = file {
        uris.extend(text_file::read_uris(&context.env, file).await?);
    }
    Ok(uris)
}

/// Prompts for the passphrase on the terminal, without echo.
fn ask_for_passphrase(is_new: bool) -> Result<String, Fault> {
    let prompt = |text: &str| {
        rpassword::prompt_password(text).map_err(|error| {
            Fault::invalid(format!("cannot prompt for the passphrase: {error}")).hint(
                "without a terminal, give it with --passphrase-file or in HOLDFAST_PASSPHRASE",
            )
        })
    };
    let passphrase = prompt("Passphrase: ")?;
    if passphrase.is_empty() {
        return Err(Fault::invalid("the passphrase is empty"));
    }
    if is_new && prompt("Passphrase, again: ")? != passphrase {
        return Err(Fault::invalid("the two passphrases differ"));
    }
    Ok(passphrase)
}
