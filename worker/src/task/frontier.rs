//! Tracks the progress of a span.

use holdfast_proto::{LeaseReportBody, SpanWork};
use holdfast_types::{ByteCount, Findings, ObjectRef, RowCount, SealedBytes, SettledDatabase};

/// The objects and totals of a part of a span.
#[derive(Debug, Default)]
pub(crate) struct SpanProgress {
    pub(crate) objects: Vec<ObjectRef>,
    pub(crate) read: ByteCount,
    pub(crate) written: ByteCount,
    pub(crate) rows: RowCount,
    /// For the last part of a settling span, the database's end and its contents in the layer.
    pub(crate) settled: Option<SettledDatabase>,
    /// For a verification, the damaged objects.
    pub(crate) findings: Findings,
}

/// The progress of a span, which is the start of its next checkpoint.
#[derive(Debug)]
pub(crate) struct Frontier {
    at: SealedBytes,
    end: SealedBytes,
}

impl Frontier {
    /// Starts at the frontier in the grant.
    pub(crate) fn of(span: &SpanWork) -> Self {
        Self {
            at: span.frontier.clone(),
            end: span.end.clone(),
        }
    }

    /// Returns the checkpoint of a part that ends before `to`, or at the span's end if `to` is
    /// `None`. The next checkpoint starts there.
    pub(crate) fn checkpoint(
        &mut self,
        to: Option<SealedBytes>,
        progress: SpanProgress,
    ) -> LeaseReportBody {
        let last = to.is_none();
        let to = to.unwrap_or_else(|| self.end.clone());
        LeaseReportBody::Checkpoint {
            from: std::mem::replace(&mut self.at, to.clone()),
            to,
            last,
            objects: progress.objects,
            read: progress.read,
            written: progress.written,
            rows: progress.rows,
            settled: progress.settled,
            findings: progress.findings,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::RelationId;

    #[test]
    fn checkpoints_are_a_chain_from_frontier_to_end() {
        let sealed = |byte| SealedBytes::from_sealed(vec![byte; 20]);
        let mut frontier = Frontier::of(&SpanWork {
            member: 0,
            relation: RelationId(1),
            start: sealed(1),
            end: sealed(9),
            frontier: sealed(3),
            record: None,
            settles: false,
            planned: Vec::new(),
        });
        let ends = [Some(sealed(5)), Some(sealed(7)), None];
        let chain: Vec<_> = ends
            .into_iter()
            .map(
                |to| match frontier.checkpoint(to, SpanProgress::default()) {
                    LeaseReportBody::Checkpoint { from, to, last, .. } => (from, to, last),
                    other => panic!("{other:?}"),
                },
            )
            .collect();
        assert_eq!(
            chain,
            [
                (sealed(3), sealed(5), false),
                (sealed(5), sealed(7), false),
                (sealed(7), sealed(9), true)
            ]
        );
    }
}
