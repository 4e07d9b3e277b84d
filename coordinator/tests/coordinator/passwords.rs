//! Member passwords are encrypted on disk and never shown.

use crate::logged::{CANARY, full, run, servers, start};
use crate::scene::play;
use holdfast_client::ControlApi;
use holdfast_proto::v1;
use holdfast_types::ErrorCode;
use std::path::Path;

/// Returns whether any file under the directory contains the canary.
#[expect(
    clippy::disallowed_methods,
    reason = "what is on the disk is looked for"
)]
fn is_leaked(directory: &Path) -> bool {
    let entries = std::fs::read_dir(directory).expect("a directory");
    entries.flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return is_leaked(&path);
        }
        let bytes = std::fs::read(&path).unwrap_or_default();
        let mut windows = bytes.windows(CANARY.len());
        windows.any(|window| window == CANARY.as_bytes())
    })
}

#[test]
fn passwords_are_kept_sealed_and_shown_to_nobody() {
    play(async {
        let (scene, _workers) = start(1).await;
        run(&scene, full()).await;
        let listed = scene.api.list_sources().await.expect("listed");
        let source = listed.sources.iter().find(|source| source.name == "pg");
        let member = &source.expect("there").members[0];
        assert!(member.has_password && member.password.is_empty());
        let with = |change: &dyn Fn(&mut v1::Member)| {
            let mut request = servers("pg", &[("s1", "region=eu")]);
            request.members[0].password.clear();
            change(&mut request.members[0]);
            request
        };
        let updated = |request| async {
            let view = scene.api.update_source(request).await.expect("updated");
            view.members[0].has_password
        };
        assert!(updated(with(&|_| ())).await, "as before");
        let tls = |member: &mut v1::Member| member.address += "?sslmode=require";
        assert!(updated(with(&tls)).await, "the same server");
        assert!(!updated(with(&|member| member.clear_password = true)).await);
        assert!(!updated(with(&|_| ())).await, "it is forgotten");
        for request in [
            with(&|member| member.address = format!("postgres://app:{CANARY}@h/d")),
            with(&|member| member.address = format!("nowhere {CANARY}")),
        ] {
            let fault = scene.api.update_source(request).await.expect_err("wrong");
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(!fault.to_string().contains(CANARY), "{fault}");
        }
        let mvcc = v1::RegisterSourceRequest {
            name: "new".into(),
            kind: "mvcc".into(),
            ..servers("new", &[("s1", "region=eu")])
        };
        let fault = scene
            .api
            .register_source(mvcc)
            .await
            .expect_err("no host:port");
        assert!(!fault.to_string().contains(CANARY), "{fault}");
        let directory = scene.directory.path().to_owned();
        assert!(!is_leaked(&directory), "the raft log holds a password");
        scene.handle.shutdown().await;
    });
}
