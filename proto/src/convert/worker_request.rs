//! Work on a collection that is no job, and that any worker of a locality can do.

use bytes::Bytes;
use holdfast_types::changes::{ChangeFilter, RowQuery};
use holdfast_types::undo::{LaterChain, Undo};
use holdfast_types::{
    CopySpec, Digest, ExportPart, Fault, JobSpec, Locality, MemberLimits, MemberRecord,
    RestoreSpec, SourceKind,
};
use serde::{Deserialize, Serialize};

use super::{CheckOrder, CheckWhat};
use crate::v1;

/// A request to a worker that is about no member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkerRequest {
    /// Answer a question about a chain's changes.
    Changes(Box<ChangeOrder>),
    /// Bring the log of a chain's copy up to date.
    CopyLog(Box<LogCopyOrder>),
    /// Return a chunk of an export.
    Export(Box<ExportOrder>),
}

impl WorkerRequest {
    /// Encodes the request. On the wire it is a check, with a member that the worker ignores.
    ///
    /// # Errors
    /// Never, unless the rules for names change.
    pub fn into_wire(self, question: u64) -> Result<v1::CheckOrder, Fault> {
        let order = CheckOrder {
            question,
            kind: SourceKind::Postgres,
            member: MemberRecord {
                name: "none".parse()?,
                locality: Locality::default(),
                address: String::new(),
                secret: None,
                replica: None,
                login: holdfast_types::LoginStrength::default(),
                limits: MemberLimits::default(),
            },
            what: match self {
                Self::Changes(order) => CheckWhat::Changes(order),
                Self::CopyLog(order) => CheckWhat::CopyLog(order),
                Self::Export(order) => CheckWhat::Export(order),
            },
        };
        Ok((&order).into())
    }
}

/// What the wire's [`v1::CheckOrder`] can carry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkerQuestion {
    /// A check of a member.
    Check(Box<CheckOrder>),
    /// A request about no member.
    Request(WorkerRequest),
}

impl TryFrom<v1::CheckOrder> for WorkerQuestion {
    type Error = Fault;

    fn try_from(wire: v1::CheckOrder) -> Result<Self, Fault> {
        let order = CheckOrder::try_from(wire)?;
        Ok(match order.what {
            CheckWhat::Changes(order) => Self::Request(WorkerRequest::Changes(order)),
            CheckWhat::CopyLog(order) => Self::Request(WorkerRequest::CopyLog(order)),
            CheckWhat::Export(order) => Self::Request(WorkerRequest::Export(order)),
            _ => Self::Check(Box::new(order)),
        })
    }
}

/// An order to bring the log of a chain's copy up to date. The report is `true`, or `null` while the
/// worker is still copying.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCopyOrder {
    /// Equal for all orders that wait for the same copy.
    pub id: Digest,
    /// It names one chain, and no layers.
    pub spec: CopySpec,
}

/// An order for a chunk of an export. The report is the encoded [`v1::ExportChunk`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportOrder {
    /// It names the export.
    pub id: Digest,
    /// The restore that selects the state. Only the first chunk of a part needs it.
    pub spec: Option<JobSpec>,
    /// `None` closes the export.
    pub part: Option<ExportPart>,
    /// The number of the chunk within the part.
    pub chunk: u64,
    /// The keys of the rows that are needed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<Bytes>,
}

/// A question about a chain's changes. The report is the JSON of its answer, or `null` while the
/// worker is still reading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeOrder {
    /// Equal for all orders that wait for the same answer.
    pub id: Digest,
    /// It names the chain's layers, and one member.
    pub spec: RestoreSpec,
    /// The question.
    pub query: ChangeQuery,
}

/// What is asked about a chain's changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeQuery {
    /// Its transactions.
    List(ChangeFilter),
    /// The versions of a row.
    Row(RowQuery),
    /// The plan of an undo.
    Plan {
        /// The undo.
        undo: Undo,
        /// Whether the plan includes a script.
        with_script: bool,
        /// The names of the shortfalls in spite of which the script is written.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        accept: Vec<String>,
        /// The page of conflicts to list.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        conflicts_after: Option<u64>,
    },
    /// A question that goes on into later chains.
    Extended {
        /// The question.
        query: Box<ChangeQuery>,
        /// For a plan, the chains after that of the order.
        later_chains: Vec<LaterChain>,
    },
    /// How a leader of release 0.6.0 sends a question about one customer.
    OfCustomer(Box<ChangeQuery>),
}
