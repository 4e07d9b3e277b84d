//! Builds a restore request from the form, and spells it as SQL and as a command.

use holdfast_client::{quote_name, quote_text, v1};
use holdfast_types::{AsOf, Fault, Options, RestoreOptions, ValueKind};

use super::backups::typed_stores;
use super::objects::RestorableObject;
use crate::backup_access::{first_and_others, keys, without_secrets};
use crate::components::customer_fields::read_customer;
use crate::components::option_fields::{list_offered, read_filled};
use crate::components::shortfalls::read_accepted;
use crate::context::Context;
use crate::ui;

type Request = v1::SubmitRestoreRequest;

/// Reads the form of a source's page. A database gets no new name here.
pub(super) fn read(cx: &Context, source: &str) -> Result<(RestorableObject, Request), Fault> {
    let object = RestorableObject::parse(cx.raw_param("object"));
    // Without an object, a chain and a time, the cluster would restore the newest backup of
    // everything.
    let object = match object {
        Some(object) if cx.flag("chain") && cx.flag("as_of") => object,
        _ => {
            let fault = Fault::invalid("the form is incomplete");
            return Err(fault.hint("choose a time and an object"));
        }
    };
    let listed = || cx.params("store").into_iter().map(str::to_owned).collect();
    let (from, more_from) = first_and_others(&typed_stores(cx).unwrap_or_else(listed));
    let text = |name: &str| cx.param(name).to_owned();
    // The cluster finds the newest state. But "everything" in a newer track of the collection may be only a part.
    let is_newest = cx.param("as_of").parse() == Ok(AsOf::Latest);
    let needs_chain =
        !is_newest || object == RestorableObject::Source && cx.flag("has_newer_track");
    // Only an encrypted chain has this field.
    let key_schedule = cx.param("key_schedule").parse().ok();
    let mut request = Request {
        from,
        more_from,
        subdir: if needs_chain {
            text("chain")
        } else {
            "LATEST".to_owned()
        },
        as_of: text("as_of"),
        utc_offset: cx.zone.utc_offset(cx.param("as_of").parse().ok(), cx.now),
        target: Some(object.target()),
        into_source: if cx.flag("into_source") {
            text("into_source")
        } else {
            source.to_owned()
        },
        members: if cx.flag("member") {
            vec![text("member")]
        } else {
            Vec::new()
        },
        encryption: key_schedule.and_then(|schedule| keys(cx, schedule)),
        ..Request::default()
    };
    let is_table = matches!(object, RestorableObject::Table(_));
    if is_table {
        request.into_db = text("into_db");
        request.new_table_name = text("new_name");
        request.new_name_if_exists = request.new_table_name.is_empty();
    }
    let mut given = vec![("accept", read_accepted(cx))];
    if let (RestorableObject::Database(_), Some(customer)) = (&object, read_customer(cx)) {
        given.extend([("for", customer.rows), ("links", customer.links)]);
    }
    given.retain(|(_, values)| !values.is_empty());
    let offered =
        list_offered::<RestoreOptions>().filter(|option| is_table || !option.needs_tables);
    given.extend(read_filled(cx, offered));
    request.options = v1::JobOptions::of_texts(given);
    Ok((object, request))
}

/// Returns the request's options. They are none if one is malformed, which the dry run reports.
pub(super) fn read_options(request: &Request) -> RestoreOptions {
    request.read_options().unwrap_or_default()
}

fn stores(request: &Request) -> impl Iterator<Item = &str> {
    let all = std::iter::once(&request.from).chain(&request.more_from);
    all.map(|uri| without_secrets(uri))
}

/// Returns whether [`sql`] and [`command`] leave out a secret that the reader must add.
pub(super) fn has_secrets(request: &Request) -> bool {
    let typed = std::iter::once(&request.from).chain(&request.more_from);
    typed.zip(stores(request)).any(|(uri, shown)| uri != shown)
        || request
            .encryption
            .as_ref()
            .is_some_and(|keys| keys.schedule == 0)
}

/// The statement that makes the same request.
pub(super) fn sql(object: &RestorableObject, request: &Request) -> String {
    let mut target = match object {
        RestorableObject::Source => String::new(),
        RestorableObject::Database(name) => format!(" DATABASE {}", quote_name(name)),
        RestorableObject::Table(name) => {
            let parts: Vec<_> = name.splitn(3, '.').map(quote_name).collect();
            format!(" TABLE {}", parts.join("."))
        }
    };
    if !request.new_table_name.is_empty() {
        target = format!("{target} AS {}", quote_name(&request.new_table_name));
    }
    let uris: Vec<_> = stores(request).map(quote_text).collect();
    let collection = match uris.as_slice() {
        [only] => only.clone(),
        several => format!("({})", several.join(", ")),
    };
    let key = request.encryption.as_ref().map(|keys| match keys.schedule {
        0 if keys.kms.is_empty() => ("encryption_passphrase", "PASSPHRASE".to_owned()),
        0 => ("kms", "URI".to_owned()),
        id => ("schedule_keys", id.to_string()),
    });
    let texts = [
        ("into_db", request.into_db.clone()),
        ("new_db_name", request.new_db_name.clone()),
        ("members", request.members.join(", ")),
    ];
    let texts = texts
        .into_iter()
        .chain(key)
        .filter(|(_, value)| !value.is_empty());
    let mut options: Vec<String> = texts
        .map(|(name, value)| format!("{name} = {}", quote_text(&value)))
        .collect();
    if request.new_name_if_exists {
        options.push("new_name_if_exists".to_owned());
    }
    options.extend(read_options(request).given());
    let options = if options.is_empty() {
        String::new()
    } else {
        format!("\n  WITH {}", options.join(", "))
    };
    format!(
        "RESTORE{target}\n  FROM {} IN {collection}\n  AS OF SYSTEM TIME {} INTO SOURCE {}{options};",
        quote_text(&request.subdir),
        quote_text(&request.as_of),
        quote_name(&request.into_source),
    )
}

/// The command that makes the same request.
pub(super) fn command(object: &RestorableObject, request: &Request) -> String {
    let mut values: Vec<(&str, &str)> = match object {
        RestorableObject::Source => Vec::new(),
        RestorableObject::Database(name) => vec![("--database", name.as_str())],
        RestorableObject::Table(name) => vec![("--table", name.as_str())],
    };
    values.extend(stores(request).map(|uri| ("--from", uri)));
    values.extend([
        ("--subdir", request.subdir.as_str()),
        ("--as-of", request.as_of.as_str()),
        ("--into-source", request.into_source.as_str()),
        ("--into-db", request.into_db.as_str()),
        ("--new-db-name", request.new_db_name.as_str()),
        ("--new-table-name", request.new_table_name.as_str()),
    ]);
    values.extend(
        request
            .members
            .iter()
            .map(|member| ("--only", member.as_str())),
    );
    let mut words = vec!["restore".to_owned()];
    for (flag, value) in values.into_iter().filter(|(_, value)| !value.is_empty()) {
        words.extend(write_flag(flag, value));
    }
    for (option, values) in read_options(request).values() {
        let flag = format!("--{}", option.flag());
        match option.kind {
            ValueKind::Bool { .. } => words.push(flag),
            _ => words.extend(values.iter().flat_map(|value| write_flag(&flag, value))),
        }
    }
    if let Some(keys) = &request.encryption {
        match keys.schedule {
            0 if keys.kms.is_empty() => words.push("--passphrase".to_owned()),
            0 => words.extend(["--kms-file".to_owned(), "FILE".to_owned()]),
            id => words.extend(["--schedule-keys".to_owned(), id.to_string()]),
        }
    }
    ui::command(words.iter().map(String::as_str))
}

fn write_flag(flag: &str, value: &str) -> Vec<String> {
    // Apart from its flag, such a value would be taken for another flag.
    if value.starts_with('-') {
        vec![format!("{flag}={value}")]
    } else {
        vec![flag.to_owned(), value.to_owned()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> Request {
        Request {
            from: "external://vault/shop".to_owned(),
            subdir: "2026/12/22-060000.00".to_owned(),
            as_of: "2026-12-22T07:00:00Z".to_owned(),
            into_source: "eu-1".to_owned(),
            ..Request::default()
        }
    }

    #[test]
    fn names_stay_names_in_sql_and_in_the_shell() {
        let object = RestorableObject::Table("shop.public.it's \"a\"; $(x).y".to_owned());
        let request = Request {
            new_table_name: "-old".to_owned(),
            owners: Some(false),
            ..request()
        };
        assert_eq!(
            sql(&object, &request),
            r#"RESTORE TABLE shop.public."it's ""a""; $(x).y" AS "-old"
  FROM '2026/12/22-060000.00' IN 'external://vault/shop'
  AS OF SYSTEM TIME '2026-12-22T07:00:00Z' INTO SOURCE "eu-1"
  WITH owners = false;"#
        );
        let words = shlex::split(&command(&object, &request)).expect("a command");
        assert_eq!(words[2..4], ["--table", object.name()]);
        assert_eq!(words[12..], ["--new-table-name=-old", "--no-owner"]);
        assert!(!has_secrets(&request));
    }

    #[test]
    fn secrets_are_left_out() {
        let request = Request {
            more_from: vec!["s3://b/p?AWS_SECRET_ACCESS_KEY=hush".to_owned()],
            encryption: Some(v1::EncryptionKeys {
                passphrase: "hush".to_owned(),
                ..v1::EncryptionKeys::default()
            }),
            ..request()
        };
        let sql = sql(&RestorableObject::Source, &request);
        let command = command(&RestorableObject::Source, &request);
        assert!(
            sql.contains("IN ('external://vault/shop', 's3://b/p')"),
            "{sql}"
        );
        assert!(command.ends_with("--passphrase"), "{command}");
        assert!(!sql.contains("hush") && !command.contains("hush"));
        assert!(has_secrets(&request));
    }
}
