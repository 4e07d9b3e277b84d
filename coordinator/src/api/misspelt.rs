//! Checks that a backup's targets exist before the job is created, so that a misspelt name is
//! reported immediately.

use holdfast_client::ControlApi;
use holdfast_proto::{from_json, v1};
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::time::Duration;

use super::coordinator::Coordinator;

/// The timeout for the check. It is short because a user is waiting.
const NAME_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

impl Coordinator {
    /// Refuses names that no member of the source has. If some member does not respond in time,
    /// refuses nothing, and the job checks again.
    pub(super) async fn refuse_misspelt(
        &self,
        source: &str,
        target: Option<&v1::Target>,
    ) -> Result<(), Fault> {
        let Some(target) =
            target.filter(|target| !target.databases.is_empty() || !target.tables.is_empty())
        else {
            return Ok(());
        };
        let request = v1::CheckSourceRequest {
            proposed: None,
            schedule: None,
            name: source.to_owned(),
            members: Vec::new(),
            target: Some(target.clone()),
        };
        let asking = tokio::time::timeout(NAME_CHECK_TIMEOUT, self.check_source(request));
        let Ok(Ok(answer)) = asking.await else {
            return Ok(());
        };
        let Some(name) = missing_everywhere(&answer.members) else {
            return Ok(());
        };
        let what = if target.databases.contains(&name) {
            "database"
        } else {
            "table"
        };
        Err(Fault::not_found(format!(
            "source {source} has no {what} {}",
            name.escape_debug()
        ))
        .hint(format!(
            "list its contents with `holdfast source check {source}`"
        )))
    }
}

/// Returns a name that every member reports as missing.
fn missing_everywhere(members: &[v1::CheckedMember]) -> Option<String> {
    let mut everywhere: Option<BTreeSet<String>> = None;
    for member in members {
        let missing: BTreeSet<String> = from_json(member.report.as_bytes(), "report").ok()?;
        everywhere = Some(match everywhere {
            None => missing,
            Some(others) => &others & &missing,
        });
    }
    everywhere?.pop_first()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(report: &str) -> v1::CheckedMember {
        v1::CheckedMember {
            report: report.to_owned(),
            ..v1::CheckedMember::default()
        }
    }

    #[test]
    fn a_name_is_missing_if_no_member_has_it_and_all_were_asked() {
        let both = [member(r#"["a","b"]"#), member(r#"["b"]"#)];
        assert_eq!(missing_everywhere(&both), Some("b".to_owned()));
        let either = [member(r#"["a"]"#), member(r#"["b"]"#)];
        assert_eq!(missing_everywhere(&either), None);
        let silent = [member(r#"["a"]"#), member("")];
        assert_eq!(missing_everywhere(&silent), None);
        assert_eq!(missing_everywhere(&[]), None);
    }
}
