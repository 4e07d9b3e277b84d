//! Reads passwords: a new user's from the specified input, and a role's from the terminal.

use holdfast_types::{Fault, Secret};

use crate::context::Context;
use crate::text_file::read_line;

/// Reads a new password from the first line of a file, from standard input, or from the terminal.
/// The terminal prompts twice, without echo.
pub(crate) async fn read(context: &Context, file: Option<&str>) -> Result<String, Fault> {
    let Some(file) = file else {
        return ask_for_password();
    };
    let password = read_line(&context.env, file, "password").await?;
    if password.trim_end() != password {
        context
            .output
            .note("the password ends with a space, which clients must send too");
    }
    Ok(password)
}

/// Asks for the password of a role, given as `ROLE@HOST:PORT/DATABASE`.
pub(crate) fn ask_for(role: &str) -> Result<Secret, Fault> {
    let typed = rpassword::prompt_password(format!("Password for {role}: "));
    typed
        .map(Secret::new)
        .map_err(|error| Fault::invalid(format!("cannot prompt for the password: {error}")))
}

fn ask_for_password() -> Result<String, Fault> {
    let prompt = |text: &str| {
        rpassword::prompt_password(text).map_err(|error| {
            Fault::invalid(format!("cannot prompt for the password: {error}"))
                .hint("without a terminal, give it with --password-file, or with --password-file - on standard input")
        })
    };
    let password = prompt("Password: ")?;
    if password.is_empty() {
        return Err(Fault::invalid("the password is empty"));
    }
    if prompt("Password, again: ")? == password {
        Ok(password)
    } else {
        Err(Fault::invalid("the two passwords differ"))
    }
}
