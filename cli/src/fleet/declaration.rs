//! Turns the entries of a fleet file into the requests that would create them.

mod schedule;

use holdfast_client::v1;
use holdfast_env::{Env, decode_text, read_at_most, with_line_feeds};
use holdfast_postgres_local::server_address::{MAINTENANCE, connection_string, translate_address};
use holdfast_types::{Fault, Rights, Role};
use std::collections::BTreeSet;
use std::path::Path;

use super::declared_schedule::DeclaredSchedule;
use super::entries::{AlarmEntry, List, ServerEntry, StandbyEntry, StoreEntry, UserEntry};
use super::file::{FleetFile, Named};
use super::secrets::{SecretForm, SecretReader};
use crate::args::ONLY_MEMBER;

/// The maximum size of a fleet file. The entry of one server takes about a hundred bytes.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// What a fleet file asks for, with its secrets.
#[derive(Default)]
pub(crate) struct Declaration {
    pub(super) stores: Vec<Named<v1::PutConnectionRequest>>,
    pub(super) servers: Vec<Named<v1::RegisterSourceRequest>>,
    pub(super) schedules: Vec<Named<DeclaredSchedule>>,
    pub(super) standbys: Vec<Named<DeclaredStandby>>,
    pub(super) alarms: Vec<Named<v1::PutChannelRequest>>,
    pub(super) users: Vec<Named<DeclaredUser>>,
}

#[derive(Clone)]
pub(crate) struct DeclaredStandby {
    /// The label of the schedule whose backups it is made from.
    pub(super) schedule: String,
    pub(super) restore: v1::SubmitRestoreRequest,
    pub(super) delay: String,
    pub(super) reader: String,
}

pub(super) struct DeclaredUser {
    pub(super) request: v1::PutUserRequest,
    pub(super) roles: Vec<v1::RoleRequest>,
}

/// Converts the entries of one section, and adds their errors to `faults`.
async fn convert_all<E, T>(
    entries: Vec<Named<E>>,
    faults: &mut Vec<Fault>,
    mut convert: impl AsyncFnMut(&str, E) -> Result<T, Fault>,
) -> Vec<Named<T>> {
    let mut converted = Vec::new();
    for Named { name, place, value } in entries {
        match convert(&name, value).await {
            Ok(value) => converted.push(Named { name, place, value }),
            Err(fault) => faults.push(fault.context(place)),
        }
    }
    converted
}

fn require<T>(setting: Option<T>, name: &str) -> Result<T, Fault> {
    setting.ok_or_else(|| Fault::invalid(format!("the setting {name} is missing")))
}

fn read_text(path: &str) -> Result<String, Fault> {
    let bytes = read_at_most(path, MAX_FILE_BYTES)
        .map_err(|error| Fault::invalid(format!("cannot read {path}: {error}")))?;
    decode_text(path, bytes).map(with_line_feeds)
}

impl Declaration {
    /// Reads a file and its secrets. Returns the errors of all entries.
    pub(crate) async fn read(env: &Env, path: &str) -> Result<Self, Vec<Fault>> {
        let text = read_text(path).map_err(|fault| vec![fault])?;
        // A step of a pipeline that fails leaves an empty file, and `--prune` would then remove the whole fleet.
        if text.trim().is_empty() {
            let fault = Fault::invalid(format!("{path} is empty"));
            return Err(vec![
                fault.hint("to declare a fleet without servers, write [servers]"),
            ]);
        }
        let file = FleetFile::parse(path, &text)?;
        let directory = Path::new(".").join(Path::new(path).parent().unwrap_or(Path::new("")));
        let secrets = &mut SecretReader::new(env, directory);
        let mut faults = Vec::new();
        let mut own = Self {
            stores: convert_all(file.stores, &mut faults, async |name, entry| {
                declare_store(name, entry, secrets).await
            })
            .await,
            servers: convert_all(file.servers, &mut faults, async |name, entry| {
                declare_server(name, entry, secrets).await
            })
            .await,
            ..Self::default()
        };
        // The later sections refer to the earlier ones, and would only repeat their errors.
        if faults.is_empty() {
            own.schedules = convert_all(file.schedules, &mut faults, async |name, entry| {
                own.declare_schedule(name, entry, secrets).await
            })
            .await;
            own.alarms = convert_all(file.alarms, &mut faults, async |name, entry| {
                own.declare_alarm(name, entry, secrets).await
            })
            .await;
            own.users = convert_all(file.users, &mut faults, async |name, entry| {
                own.declare_user(name, entry, secrets).await
            })
            .await;
        }
        if faults.is_empty() {
            own.standbys = convert_all(file.standbys, &mut faults, async |name, entry| {
                own.declare_standby(name, entry)
            })
            .await;
        }
        faults.extend(own.find_clashes());
        if faults.is_empty() {
            Ok(own)
        } else {
            Err(faults)
        }
    }

    /// Finds the schedules that have the label or a collection of an earlier one.
    fn find_clashes(&self) -> Vec<Fault> {
        let mut labels = BTreeSet::new();
        let mut collections = BTreeSet::new();
        let mut faults = Vec::new();
        for Named { name, place, value } in &self.schedules {
            if !labels.insert(name) {
                faults.push(Fault::invalid("a server has a schedule of this name").context(place));
            }
            for collection in value.list_stores() {
                if !collections.insert(collection.trim_end_matches('/'))
                    && !value.request.ignore_existing_backups
                {
                    let fault =
                        Fault::invalid(format!("the collection {collection} is used twice"));
                    faults.push(fault.hint("end its path with /{name}").context(place));
                }
            }
        }
        faults
    }

    pub(super) fn find_server(&self, name: &str) -> Result<&v1::RegisterSourceRequest, Fault> {
        let found = self.servers.iter().find(|server| server.name == name);
        found.map(|server| &server.value).ok_or_else(|| {
            Fault::invalid(format!("the file has no server {name}")).hint(format!(
                "add [servers.{name}], with protect = false if it needs no backups"
            ))
        })
    }

    /// Checks a setting that is empty, or names a server.
    fn check_server(&self, name: Option<String>) -> Result<String, Fault> {
        let name = name.unwrap_or_default();
        if !name.is_empty() {
            self.find_server(&name)?;
        }
        Ok(name)
    }

    /// Replaces `external://NAME` with the URI that the file gives to that store.
    pub(super) fn resolve_store(&self, collection: &str) -> Result<String, Fault> {
        let Some(rest) = collection.strip_prefix("external://") else {
            return Ok(collection.to_owned());
        };
        let (rest, own_parameters) = rest.split_once('?').unwrap_or((rest, ""));
        let (name, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let Some(store) = self.stores.iter().find(|store| store.name == name) else {
            return Err(Fault::invalid(format!("the file has no store {name}"))
                .hint(format!("add [stores.{name}]")));
        };
        let uri = &store.value.uri;
        let (place, parameters) = uri.split_once('?').unwrap_or((uri, ""));
        let parameters = format!("{parameters}&{own_parameters}");
        let resolved = format!(
            "{}{path}?{}",
            place.trim_end_matches('/'),
            parameters.trim_matches('&')
        );
        Ok(resolved.trim_end_matches('?').to_owned())
    }

    fn declare_standby(&self, name: &str, entry: StandbyEntry) -> Result<DeclaredStandby, Fault> {
        let label = require(entry.of, "of")?;
        let Some(schedule) = self
            .schedules
            .iter()
            .find(|schedule| schedule.name == label)
        else {
            return Err(Fault::invalid(format!(
                "the file has no protected server or schedule {label}"
            )));
        };
        let DeclaredSchedule {
            request,
            protection,
        } = &schedule.value;
        let database = match (entry.database, protection.databases.as_slice()) {
            (None, [only]) => only.clone(),
            (database, _) => database.unwrap_or_else(|| name.to_owned()),
        };
        if !protection.databases.is_empty() && !protection.databases.contains(&database) {
            return Err(Fault::invalid(format!(
                "{label} does not back up the database {database}"
            )));
        }
        let restore = v1::SubmitRestoreRequest {
            from: request.into.clone(),
            more_from: request.more_into.clone(),
            new_db_name: entry.new_db_name.unwrap_or_else(|| database.clone()),
            target: Some(v1::Target {
                databases: vec![database],
                tables: Vec::new(),
            }),
            into_source: self.find_server(&require(entry.on, "on")?)?.name.clone(),
            options: v1::JobOptions::of(&Rights {
                grants: entry.no_grants != Some(true),
                owners: entry.no_owner != Some(true),
                skip_missing_roles: entry.skip_missing_roles == Some(true),
            }),
            ..v1::SubmitRestoreRequest::default()
        };
        Ok(DeclaredStandby {
            schedule: label,
            restore,
            delay: entry.delay.unwrap_or_default(),
            reader: entry.reader.unwrap_or_default(),
        })
    }

    async fn declare_alarm(
        &self,
        name: &str,
        entry: AlarmEntry,
        secrets: &mut SecretReader<'_>,
    ) -> Result<v1::PutChannelRequest, Fault> {
        let mut request = v1::PutChannelRequest {
            name: name.to_owned(),
            kind: require(entry.kind, "kind")?,
            url: secrets
                .read(Some(&require(entry.url, "url")?), SecretForm::Line)
                .await?,
            secret: secrets
                .read(entry.secret.as_ref(), SecretForm::Line)
                .await?,
            ca_certificates: secrets
                .read(entry.ca_certificates.as_ref(), SecretForm::Whole)
                .await?,
            source: self.check_server(entry.server)?,
            replace: true,
            ..v1::PutChannelRequest::default()
        };
        if let Some(sender) = &entry.mail_from {
            request.mail_from = secrets.read_text(sender).await?;
        }
        for recipients in List::into_items(entry.mail_to) {
            let recipients = secrets.read_text(&recipients).await?;
            request.mail_to.extend(
                recipients
                    .split(',')
                    .map(|address| address.trim().to_owned()),
            );
        }
        Ok(request)
    }

    async fn declare_user(
        &self,
        name: &str,
        entry: UserEntry,
        secrets: &mut SecretReader<'_>,
    ) -> Result<DeclaredUser, Fault> {
        let mut roles = Vec::new();
        for text in List::into_items(entry.roles) {
            let (role, server) = text.split_once(" on ").unwrap_or((&text, ""));
            roles.push(v1::RoleRequest {
                user: name.to_owned(),
                role: role.trim().parse::<Role>()?.to_string(),
                source: self.check_server(Some(server.trim().to_owned()))?,
            });
        }
        let request = v1::PutUserRequest {
            name: name.to_owned(),
            password: secrets
                .read(entry.password.as_ref(), SecretForm::Line)
                .await?,
            no_password: entry.password.is_none(),
            alter: false,
        };
        Ok(DeclaredUser { request, roles })
    }
}

async fn declare_store(
    name: &str,
    entry: StoreEntry,
    secrets: &mut SecretReader<'_>,
) -> Result<v1::PutConnectionRequest, Fault> {
    Ok(v1::PutConnectionRequest {
        name: name.to_owned(),
        uri: read_store_uri(&secrets.read_text(&require(entry.uri, "uri")?).await?)?,
        alter: false,
    })
}

/// Accepts a URI, or the path of a directory.
fn read_store_uri(text: &str) -> Result<String, Fault> {
    if text.contains("://") {
        return Ok(text.to_owned());
    }
    let uri = url::Url::from_file_path(text).map_err(|()| {
        Fault::invalid(format!(
            "the store {text} is neither a URI nor an absolute path"
        ))
        .hint("for a store of this file, write external://NAME/PATH")
    })?;
    Ok(uri.into())
}

async fn declare_server(
    name: &str,
    entry: ServerEntry,
    secrets: &mut SecretReader<'_>,
) -> Result<v1::RegisterSourceRequest, Fault> {
    let mut members = Vec::new();
    for (member, own) in entry.members.iter().flatten() {
        members.push(declare_member(member, own, &entry, secrets).await?);
    }
    if members.is_empty() {
        members.push(declare_member(ONLY_MEMBER, &entry, &entry, secrets).await?);
    }
    Ok(v1::RegisterSourceRequest {
        name: name.to_owned(),
        kind: entry.kind.unwrap_or_else(|| "postgres".to_owned()),
        members,
    })
}

/// Lets an address without a database connect to the maintenance database, and not to one named after the role.
fn complete_address(address: String) -> String {
    let address = translate_address(&address);
    match connection_string::parse(&address) {
        Ok(mut settings) if settings.contains_key("host") && !settings.contains_key("dbname") => {
            settings.insert("dbname".to_owned(), MAINTENANCE.to_owned());
            connection_string::url(&settings)
        }
        _ => address,
    }
}

/// `source` has the settings that all its members share.
async fn declare_member(
    name: &str,
    own: &ServerEntry,
    source: &ServerEntry,
    secrets: &mut SecretReader<'_>,
) -> Result<v1::Member, Fault> {
    let password = own.password.as_ref().or(source.password.as_ref());
    let address = require(own.address.clone(), "address")?;
    for address in own.replica.iter().chain([&address]) {
        if url::Url::parse(address).is_ok_and(|url| url.password().is_some()) {
            return Err(Fault::invalid("an address has a password in it")
                .hint(r#"write password = { file = "PATH" } instead"#));
        }
    }
    Ok(v1::Member {
        name: name.to_owned(),
        address: complete_address(address),
        locality: own
            .locality
            .as_ref()
            .or(source.locality.as_ref())
            .cloned()
            .unwrap_or_default(),
        password: secrets.read(password, SecretForm::Line).await?,
        clear_password: password.is_none(),
        replica: Some(own.replica.clone().unwrap_or_default()),
        replica_password: secrets
            .read(own.replica_password.as_ref(), SecretForm::Line)
            .await?,
        streams: own.streams.or(source.streams),
        bytes_per_second: own
            .max_rate_mib
            .or(source.max_rate_mib)
            .map(|rate| u64::from(rate) << 20),
        wal_budget: own
            .wal_budget_gib
            .or(source.wal_budget_gib)
            .map(|budget| u64::from(budget) << 30),
        has_password: false,
    })
}
