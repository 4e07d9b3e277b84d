//! Forwards a source's notes to the leader.

use holdfast_proto::LeaseReportBody;
use holdfast_source::{Note, Notes};
use holdfast_types::MAX_NOTE_BYTES;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// The polling interval for notes. An application may wait for the one that its database is open. If a worker dies, the
/// notes since the last poll are lost.
const NOTE_POLL_INTERVAL: Duration = Duration::from_millis(400);

/// Reports the notes added since the last call. No other report of the task may be in flight.
pub(crate) async fn send_notes(context: &TaskContext, notes: &Notes) -> Result<(), Halt> {
    let noted = notes.take_all();
    if noted.is_empty() {
        return Ok(());
    }
    context.report(&context.reporter(), report_of(noted)).await
}

/// Builds the report, truncating each text to the length that a job stores. Statements can be long,
/// and the leader refuses a report of more than 1 MiB, which ends the task.
fn report_of(mut noted: Vec<Note>) -> LeaseReportBody {
    // The indices of the kinds count the problems last.
    noted.sort_by_key(|note| note.is_problem);
    let mut kinds = BTreeMap::new();
    let mut notes = Vec::new();
    let mut problems = Vec::new();
    for (index, note) in (0..).zip(noted) {
        kinds.extend(note.kind.map(|kind| (index, kind)));
        let mut text = note.text;
        let is_problem = note.is_problem;
        // Log at debug level only, because notes are shown with the job.
        tracing::debug!(note = text, is_problem, "noted");
        text.truncate(text.floor_char_boundary(MAX_NOTE_BYTES));
        if is_problem {
            problems.push(text)
        } else {
            notes.push(text)
        }
    }
    LeaseReportBody::Notes {
        notes,
        problems,
        kinds,
    }
}

/// Runs work that sends no reports of its own, and forwards its notes to the leader, even if it
/// fails.
pub(crate) async fn noting<T>(
    context: &TaskContext,
    notes: &Notes,
    doing: &str,
    work: impl Future<Output = Result<T, Halt>>,
) -> Result<T, Halt> {
    let mut work = pin!(work);
    loop {
        match tokio::time::timeout(NOTE_POLL_INTERVAL, &mut work).await {
            Ok(Ok(done)) => return send_notes(context, notes).await.map(|()| done),
            Ok(Err(Halt::Failed(fault))) => {
                send_notes(context, notes).await?;
                return Err(Halt::Failed(fault));
            }
            Ok(Err(halt)) => return Err(halt),
            Err(_) if notes.is_empty() => {}
            Err(_) => {
                send_notes(context, notes).await?;
                context.activity.doing(doing);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::NoteKind;

    #[test]
    fn each_kind_stays_with_its_note() {
        let noted = Notes::default();
        noted.with_kind(NoteKind::Access).warn("first");
        noted.add("second");
        noted.with_kind(NoteKind::NextStep).add("third");
        let expected = LeaseReportBody::Notes {
            notes: vec!["second".to_owned(), "third".to_owned()],
            problems: vec!["first".to_owned()],
            kinds: [(1, NoteKind::NextStep), (2, NoteKind::Access)].into(),
        };
        assert_eq!(report_of(noted.take_all()), expected);
    }

    #[test]
    fn all_that_may_wait_fits_into_one_report() {
        let noted = Notes::default();
        for _ in 0..2000 {
            noted.add("é".repeat(2000));
            let problem = noted.problem("é".repeat(2000), None);
            problem.expect("the job goes on");
        }
        let LeaseReportBody::Notes {
            notes, problems, ..
        } = report_of(noted.take_all())
        else {
            panic!("another report");
        };
        let bytes: usize = notes.iter().chain(&problems).map(String::len).sum();
        assert!(problems.len() > 1000 && bytes < 1 << 20, "{bytes} bytes");
    }
}
