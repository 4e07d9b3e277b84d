//! Converts key arguments on the command line to the keys of a request.

use holdfast_client::v1;
use holdfast_types::Fault;

use crate::args::{KeyArgs, NewKeyArgs, RawAddress};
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
        schedule: 0,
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
