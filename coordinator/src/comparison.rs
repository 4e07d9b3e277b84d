//! Compares a request to add an object with the cluster's existing object of the same name.
//!
//! Only a coordinator can compare exactly, because it reads the request as the real call would, and
//! can decrypt the secrets.

use holdfast_ledger::ChannelDefinition;
use holdfast_node::{password_matches, verifier_of};
use holdfast_proto::v1;
use holdfast_types::{
    ByteCount, ConnectionRecord, Fault, SealedBytes, Secret, SourceRecord, UserName,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::api::connections::read_connection;
use crate::core::Core;
use crate::notify::channels::read_channel;
use crate::{schedule, submit};

/// The settings of one object, each in its canonical spelling. A missing setting counts as empty.
#[derive(Default)]
pub(crate) struct Settings {
    shown: BTreeMap<String, String>,
    secret: BTreeMap<String, Secret>,
}

impl Settings {
    pub(crate) fn add(&mut self, name: impl Into<String>, value: impl ToString) {
        self.shown.insert(name.into(), value.to_string());
    }

    pub(crate) fn add_secret(&mut self, name: impl Into<String>, value: &str) {
        self.secret
            .insert(name.into(), Secret::new(value.to_owned()));
    }

    fn add_sealed(
        &mut self,
        core: &Core,
        name: &str,
        owner: &str,
        sealed: Option<&SealedBytes>,
    ) -> Result<(), Fault> {
        if let Some(sealed) = sealed {
            self.add_secret(name, &core.config.cluster_key.open_secret(owner, sealed)?);
        }
        Ok(())
    }

    pub(crate) fn compare_with(&self, present: Option<&Self>) -> v1::Comparison {
        let Some(present) = present else {
            return v1::Comparison::default();
        };
        let both = [present, self];
        let names: BTreeSet<&String> = both
            .iter()
            .flat_map(|own| own.shown.keys().chain(own.secret.keys()))
            .collect();
        let mut differences = Vec::new();
        for name in names {
            let [present, wanted] =
                both.map(|own| own.shown.get(name).cloned().unwrap_or_default());
            let [old_secret, new_secret] =
                both.map(|own| own.secret.get(name).map_or("", Secret::expose));
            if present != wanted || old_secret != new_secret {
                differences.push(v1::Difference {
                    setting: name.clone(),
                    present,
                    wanted,
                });
            }
        }
        v1::Comparison {
            exists: true,
            differences,
            ..v1::Comparison::default()
        }
    }
}

pub(crate) async fn compare(
    core: &Core,
    request: v1::CompareRequest,
) -> Result<v1::Comparison, Fault> {
    submit::catch_up(core).await?;
    if let Some(source) = request.source {
        compare_source(core, source)
    } else if let Some(connection) = request.connection {
        compare_connection(core, &connection)
    } else if let Some(schedule) = request.schedule {
        schedule::comparison::compare(core, schedule).await
    } else if let Some(channel) = request.channel {
        compare_channel(core, channel)
    } else if let Some(user) = request.user {
        compare_user(core, user).await
    } else {
        Err(Fault::invalid("the request names nothing to compare"))
    }
}

fn compare_source(
    core: &Core,
    request: v1::RegisterSourceRequest,
) -> Result<v1::Comparison, Fault> {
    let name = request.name.parse()?;
    let present = core.replica.read(|ledger| ledger.source(&name).cloned());
    let wanted = submit::read_source(
        request,
        present.as_ref(),
        &core.config.cluster_key,
        core.env.clock.now(),
    )?;
    let present = present
        .map(|source| list_source_settings(core, &source))
        .transpose()?;
    Ok(list_source_settings(core, &wanted)?.compare_with(present.as_ref()))
}

fn list_source_settings(core: &Core, source: &SourceRecord) -> Result<Settings, Fault> {
    let mut settings = Settings::default();
    settings.add("kind", source.kind);
    let views = submit::source_view(source).members;
    let names: Vec<&str> = views.iter().map(|view| view.name.as_str()).collect();
    settings.add("members", names.join(", "));
    for (member, view) in source.members.iter().zip(&views) {
        let name = |setting: &str| match names.len() {
            1 => setting.to_owned(),
            _ => format!("members.{}.{setting}", member.name),
        };
        settings.add(name("address"), &member.address);
        settings.add(name("locality"), &member.locality);
        settings.add(name("streams"), view.streams());
        settings.add(name("max_rate"), ByteCount(view.bytes_per_second()));
        settings.add(name("wal_budget"), ByteCount(view.wal_budget()));
        settings.add_sealed(
            core,
            &name("password"),
            &member.address,
            member.secret.as_ref(),
        )?;
        if let Some(replica) = &member.replica {
            settings.add(name("replica"), &replica.address);
            settings.add_sealed(
                core,
                &name("replica_password"),
                &replica.address,
                replica.secret.as_ref(),
            )?;
        }
    }
    Ok(settings)
}

fn compare_connection(
    core: &Core,
    request: &v1::PutConnectionRequest,
) -> Result<v1::Comparison, Fault> {
    let wanted = read_connection(core, request)?;
    let present = core
        .replica
        .read(|ledger| ledger.connection(&wanted.name).cloned());
    let list_settings = |record: &ConnectionRecord| {
        let mut settings = Settings::default();
        settings.add("place", &record.address);
        settings.add_sealed(core, "uri", record.name.as_str(), Some(&record.sealed))?;
        Ok::<_, Fault>(settings)
    };
    let present = present.as_ref().map(list_settings).transpose()?;
    Ok(list_settings(&wanted)?.compare_with(present.as_ref()))
}

fn compare_channel(core: &Core, request: v1::PutChannelRequest) -> Result<v1::Comparison, Fault> {
    let wanted = read_channel(core, request)?;
    let present = core
        .replica
        .read(|ledger| Some(ledger.channel(&wanted.name)?.definition.clone()));
    let list_settings = |channel: &ChannelDefinition| {
        let mut settings = Settings::default();
        settings.add("kind", channel.kind);
        settings.add("destination", &channel.destination);
        if let Some(source) = &channel.source {
            settings.add("server", source);
        }
        let owner = ChannelDefinition::seal_name(&channel.name);
        settings.add_sealed(core, "url or secret", &owner, Some(&channel.sealed))?;
        Ok::<_, Fault>(settings)
    };
    let present = present.as_ref().map(list_settings).transpose()?;
    Ok(list_settings(&wanted)?.compare_with(present.as_ref()))
}

async fn compare_user(core: &Core, request: v1::PutUserRequest) -> Result<v1::Comparison, Fault> {
    let name: UserName = request.name.parse()?;
    let password = Secret::new(request.password);
    let present = core.replica.read(|ledger| ledger.user(&name).cloned());
    let mut verifier = None;
    if let Some(user) = present.as_ref().filter(|user| user.has_password()) {
        verifier = Some(core.config.cluster_key.open_verifier(&name, &user.sealed)?);
    }
    let entropy = core.env.entropy.clone();
    let comparing = move || {
        if request.no_password {
            return Ok(verifier.is_none());
        }
        if verifier.is_some_and(|verifier| password_matches(password.expose(), &verifier)) {
            return Ok(true);
        }
        // The real call refuses a password that gives no verifier.
        verifier_of(password.expose(), entropy.as_ref()).map(|_| false)
    };
    let is_same = core.env.blocking(comparing).await?;
    let mut comparison = v1::Comparison {
        exists: present.is_some(),
        ..v1::Comparison::default()
    };
    if comparison.exists && !is_same {
        comparison.differences.push(v1::Difference {
            setting: "password".to_owned(),
            ..v1::Difference::default()
        });
    }
    Ok(comparison)
}
