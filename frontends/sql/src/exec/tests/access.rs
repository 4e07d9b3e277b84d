//! Roles, tokens, allowed stores and the audit log.

use std::collections::BTreeSet;

use super::Scene;
use crate::exec::fake::FakeCluster;
use crate::exec::{SqlSession, local};
use crate::rows::Value;
use crate::syntax::{Secrets, StatementDisplay, parse};

/// The role that each statement needs. An end-to-end test runs every line with every role.
const RULES: &str = include_str!("../../../../../tests/end_to_end/security/statements.txt");

#[test]
fn every_statement_has_a_rule() {
    let name =
        |text: &str| -> String { text.chars().take_while(char::is_ascii_alphabetic).collect() };
    let declared = include_str!("../../syntax/ast.rs").lines();
    let declared = declared.skip_while(|line| !line.contains("enum Statement"));
    let variants = declared.take_while(|line| *line != "}");
    let variants = variants
        .filter_map(|line| line.strip_prefix("    "))
        .map(name);
    let variants: BTreeSet<String> = variants.filter(|name| !name.is_empty()).collect();
    assert!(variants.len() > 50, "{variants:?}");

    let mut ruled = BTreeSet::new();
    for line in RULES.lines().filter(|line| !line.starts_with('#')) {
        let (rule, sql) = line.split_once(' ').expect(line);
        let statement = parse(sql).expect(sql).remove(0);
        ruled.insert(name(&format!("{statement:?}")));
        // Only the statements that never leave the session are exempt.
        let performed = local::perform(&mut SqlSession::new("ann", "bank"), &statement);
        assert_eq!(performed.expect(sql).is_some(), rule == "session", "{line}");
        let printed = StatementDisplay(&statement, Secrets::Shown).to_string();
        assert_eq!(parse(&printed), Ok(vec![statement]), "{printed}");
    }
    assert_eq!(ruled, variants);
}

#[tokio::test]
async fn privileges_become_roles_and_say_so() {
    let scene = Scene::new(FakeCluster::new());
    for (sql, asked, notice) in [
        ("GRANT admin TO u", r#"("grant", "u", "admin", "")"#, None),
        (
            "GRANT viewer ON SOURCE s TO u",
            r#"("grant", "u", "viewer", "s")"#,
            None,
        ),
        (
            "GRANT SYSTEM BACKUP TO u",
            "operator",
            Some("BACKUP grants the role operator"),
        ),
        (
            "GRANT SYSTEM CONTROLJOB TO u",
            "operator",
            Some("may back up"),
        ),
        ("GRANT SYSTEM VIEWJOB TO u", "viewer", Some("role viewer")),
        (
            "GRANT RESTORE ON SOURCE s TO u",
            r#""restorer", "s""#,
            Some("role restorer"),
        ),
        (
            "GRANT SYSTEM ALL PRIVILEGES TO u",
            "admin",
            Some("may do everything"),
        ),
        (
            "REVOKE SYSTEM BACKUP FROM ann",
            "operator",
            Some("revokes the role operator"),
        ),
        (
            "REVOKE admin FROM bob",
            "revoke",
            Some("did not have the role admin on the cluster"),
        ),
    ] {
        let (result, notices) = scene.run_with(sql, &[]).await;
        result.expect(sql);
        let calls = scene.cluster.asked();
        assert!(
            calls.len() == 1 && calls[0].contains(asked),
            "{sql}: {calls:?}"
        );
        assert_eq!(notices.len(), usize::from(notice.is_some()), "{sql}");
        assert!(
            notice.is_none_or(|text| notices[0].contains(text)),
            "{notices:?}"
        );
    }
    let calls = scene.asks("GRANT operator, BACKUP, restorer TO a, b").await;
    assert_eq!(calls.lines().count(), 4, "{calls}");
}

#[test]
fn a_grant_that_would_give_far_more_than_it_says_is_refused() {
    for (sql, state) in [
        ("GRANT SYSTEM EXTERNALCONNECTION TO u", "0A000"),
        ("GRANT BACKUP ON DATABASE d TO u", "0A000"),
        ("GRANT ALL ON TABLE t TO u", "0A000"),
        ("GRANT admin TO u WITH ADMIN OPTION", "0A000"),
        ("GRANT viewer, boss TO u", "42601"),
        ("GRANT admin ON SOURCE \"\" TO u", "42601"),
        ("DROP TOKEN \"\"", "42601"),
        ("SELECT * FROM [CREATE TOKEN t WITH ROLE admin]", "42601"),
    ] {
        assert_eq!(parse(sql).expect_err(sql).state, state, "{sql}");
    }
}

#[tokio::test]
async fn tokens_and_stores_are_managed_and_shown() {
    let scene = Scene::new(FakeCluster::new());
    let asked = scene
        .asks("CREATE TOKEN ci WITH ROLE viewer ON SOURCE s EXPIRES IN '2h'")
        .await;
    assert!(
        asked.contains("source: \"s\"") && asked.contains("7200000"),
        "{asked}"
    );
    for lifetime in ["0d", "soon", "12m"] {
        let sql = format!("CREATE TOKEN ci WITH ROLE viewer EXPIRES IN '{lifetime}'");
        assert_eq!(scene.error(&sql).await.state, "22023", "{sql}");
    }
    assert_eq!(scene.error("DROP TOKEN ci").await.state, "42704");
    for sql in ["DROP TOKEN IF EXISTS ci", "DISALLOW STORE 's3://b'"] {
        let (result, notices) = scene.run_with(sql, &[]).await;
        assert!(result.is_ok() && notices.len() == 1, "{sql}: {notices:?}");
    }
    for (sql, count) in [
        ("SHOW TOKENS", 1),
        ("SHOW ALLOWED STORES", 1),
        ("SHOW GRANTS", 3),
        ("SHOW GRANTS ON SOURCE bank", 2),
        ("SHOW SYSTEM GRANTS", 1),
        ("SHOW AUDIT LOG", 100),
        ("SHOW AUDIT LOG LIMIT 1001", 1001),
    ] {
        assert_eq!(scene.rows(sql).await.rows.len(), count, "{sql}");
    }
    let all = scene
        .rows("SELECT count(DISTINCT id) FROM [SHOW AUDIT LOG]")
        .await;
    assert_eq!(all.rows, [[Value::Int(2500)]]);
}
