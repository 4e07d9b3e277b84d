//! Fields marked `debug_redact` stay out of debug output.

use crate::v1;

#[test]
fn a_request_is_shown_without_its_uris() {
    let uri = || "s3://b?AWS_SECRET_ACCESS_KEY=canary".to_owned();
    let shown = [
        format!(
            "{:?}",
            v1::SubmitBackupRequest {
                source: "shop".into(),
                into: uri(),
                more_into: vec![uri()],
                ..v1::SubmitBackupRequest::default()
            }
        ),
        format!(
            "{:?}",
            v1::SubmitRestoreRequest {
                into_source: "shop".into(),
                from: uri(),
                more_from: vec![uri()],
                ..v1::SubmitRestoreRequest::default()
            }
        ),
        format!(
            "{:?}",
            v1::ExpireBackupsRequest {
                older_than: "shop".into(),
                collection: uri(),
                more_collections: vec![uri()],
                ..v1::ExpireBackupsRequest::default()
            }
        ),
        format!(
            "{:?}",
            v1::PutConnectionRequest {
                name: "shop".into(),
                uri: uri(),
                alter: false,
            }
        ),
        format!(
            "{:?}",
            v1::PutUserRequest {
                name: "shop".into(),
                password: "canary".into(),
                alter: false,
                no_password: false,
            }
        ),
    ];
    for shown in shown {
        assert!(
            shown.contains("shop") && !shown.contains("canary"),
            "{shown}"
        );
    }
}

#[test]
fn keys_are_counted_and_not_shown() {
    let encryption = || {
        Some(v1::EncryptionKeys {
            passphrase: "canary".into(),
            kms: vec!["vault://h/transit/k?VAULT_TOKEN=canary".into()],
            ..v1::EncryptionKeys::default()
        })
    };
    let backup = v1::SubmitBackupRequest {
        encryption: encryption(),
        ..v1::SubmitBackupRequest::default()
    };
    let create = v1::CreateScheduleRequest {
        encryption: encryption(),
        ..v1::CreateScheduleRequest::default()
    };
    let alter = v1::AlterScheduleRequest {
        encryption: encryption(),
        ..v1::AlterScheduleRequest::default()
    };
    let residency = v1::CheckResidencyRequest {
        encryption: encryption(),
        ..v1::CheckResidencyRequest::default()
    };
    for shown in [
        format!("{backup:?}"),
        format!("{create:?}"),
        format!("{alter:?}"),
        format!("{residency:?}"),
    ] {
        assert!(
            shown.contains("kms: 1") && !shown.contains("canary"),
            "{shown}"
        );
    }
}

#[test]
fn a_member_is_shown_without_what_may_be_secret() {
    let member = v1::Member {
        name: "m1".into(),
        address: "postgres://role:canary@h/d".into(),
        password: "canary".into(),
        ..v1::Member::default()
    };
    let request = v1::RegisterSourceRequest {
        members: vec![member],
        ..v1::RegisterSourceRequest::default()
    };
    let shown = format!("{request:?}");
    assert!(shown.contains("m1") && !shown.contains("canary"), "{shown}");
}
