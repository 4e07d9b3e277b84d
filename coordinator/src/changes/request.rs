//! Reads the scope of a query about changes, and lets a long query continue over several calls.

use holdfast_proto::v1;
use holdfast_types::changes::{ChangeFilter, ChangeKind, ChangeScope, TransactionId};
use holdfast_types::transaction_list::TransactionList;
use holdfast_types::{AsOf, Exclusions, Fault, MemberName, Millis, Timestamp};
use std::fmt;
use std::time::Duration;

use crate::core::Core;
use crate::location::Collection;
use crate::read_keys::ReadKeys;

/// The length of a period without a start.
const DEFAULT_PERIOD: Millis = Millis(24 * 3_600_000);

/// How far ahead of this coordinator's clock a member's may be, so that a period until now has its
/// newest commits.
const CLOCK_LEAD: Millis = Millis(5 * 60_000);

/// The number of transactions that one request may name.
const MAX_TRANSACTIONS: usize = 10_000;

/// How long one call works before it returns a continuation. The timeouts of clients are longer.
const CALL_TIME: Duration = Duration::from_secs(35);

/// A silent store must fail within one call, because the next would only begin to wait again.
pub(super) const STORE_SILENCE: Duration = CALL_TIME.saturating_sub(Duration::from_secs(10));

/// Makes the calls of one request ask the workers the same.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Continuation {
    /// The time of the first call.
    pub(crate) now: Timestamp,
    /// Nobody else can guess it, and fetch the answers.
    secret: u64,
}

impl Continuation {
    /// Reads the continuation of a scope, or begins a new continuation.
    pub(crate) fn of(core: &Core, scope: Option<&v1::ChangeScope>) -> Result<Self, Fault> {
        let Some(text) = scope
            .map(|scope| scope.continuation.as_str())
            .filter(|text| !text.is_empty())
        else {
            return Ok(Self {
                now: core.env.clock.now(),
                secret: core.env.entropy.next_u64(),
            });
        };
        let read = |(now, secret): (&str, &str)| {
            Some(Self {
                now: Timestamp::from_micros(now.parse().ok()?),
                secret: secret.parse().ok()?,
            })
        };
        text.split_once('-')
            .and_then(read)
            .ok_or_else(|| Fault::invalid("the continuation is none that a response had"))
    }

    /// Runs the work of one call. If it takes too long, `pending` builds the response.
    pub(crate) async fn limit<T>(
        self,
        work: impl Future<Output = Result<T, Fault>>,
        pending: impl FnOnce(String) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        tokio::time::timeout(CALL_TIME, Box::pin(work))
            .await
            .unwrap_or_else(|_| pending(self.to_string()))
    }
}

impl fmt::Display for Continuation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.now.as_micros(), self.secret)
    }
}

/// A parsed [`v1::ChangeScope`].
pub(crate) struct ChangeRequest {
    pub(crate) collection: Collection,
    pub(crate) keys: ReadKeys,
    pub(crate) member: Option<MemberName>,
    pub(crate) scope: ChangeScope,
    /// Whether the caller has given the start of the period, and its end.
    pub(crate) has_since: bool,
    pub(crate) has_until: bool,
    /// Empty if none is named.
    pub(crate) transactions: Vec<TransactionId>,
    pub(crate) continuation: Continuation,
}

/// Checks patterns of tables.
pub(crate) fn check_patterns(tables: &[String]) -> Result<(), Fault> {
    Exclusions {
        tables: tables.to_vec(),
        ..Exclusions::default()
    }
    .read()
    .map(drop)
}

fn read_transactions(text: &str) -> Result<Vec<TransactionId>, Fault> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let TransactionList(ids) = text.parse()?;
    if ids.len() > MAX_TRANSACTIONS {
        let message = format!("more than {MAX_TRANSACTIONS} transactions are named");
        return Err(Fault::invalid(message).hint("choose them by a period and filters"));
    }
    Ok(ids.into_iter().collect())
}

/// Returns no kinds for `all`.
pub(crate) fn read_kinds(kinds: &[String]) -> Result<Vec<ChangeKind>, Fault> {
    if kinds.iter().any(|kind| kind.eq_ignore_ascii_case("all")) {
        return Ok(Vec::new());
    }
    let name_all = |fault: Fault| fault.hint("use insert, update, delete, truncate, schema or all");
    kinds
        .iter()
        .map(|kind| kind.parse().map_err(name_all))
        .collect()
}

impl ChangeRequest {
    /// Returns the filter for the request's scope and transactions.
    pub(crate) fn filter(&self) -> ChangeFilter {
        let mut filter = ChangeFilter::of(self.scope.clone());
        match self.transactions.as_slice() {
            [only] => filter.transaction = Some(*only),
            several => filter.transactions = several.to_vec(),
        }
        filter
    }

    pub(crate) fn read(
        core: &Core,
        wire: Option<v1::ChangeScope>,
        continuation: Continuation,
    ) -> Result<Self, Fault> {
        let wire = wire.unwrap_or_default();
        let given = |text: &'_ str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let time = |text: &str| {
            given(text)
                .map(|text| Ok::<_, Fault>(text.parse::<AsOf>()?.instant(continuation.now)?.wall))
                .transpose()
        };
        let since = time(&wire.since)?;
        let until = time(&wire.until)?;
        let transactions = read_transactions(&wire.transaction)?;
        let default_since = if transactions.is_empty() {
            until.unwrap_or(continuation.now).minus(DEFAULT_PERIOD)
        } else {
            Timestamp::default()
        };
        check_patterns(&wire.tables)?;
        let scope = ChangeScope {
            database: given(&wire.database),
            tables: wire.tables,
            since: since.unwrap_or(default_since),
            until: until.unwrap_or(continuation.now.plus(CLOCK_LEAD)),
        };
        if scope.until <= scope.since {
            return Err(Fault::invalid(format!(
                "the period starts at {}, which is not before its end",
                scope.since
            ))
            .hint("check its time zone: the console may show another one than this machine has"));
        }
        Ok(Self {
            collection: Collection::to_restore(core, &wire.collection, &wire.more_collections)?,
            keys: ReadKeys::parse(wire.encryption)?,
            member: given(&wire.member).map(|name| name.parse()).transpose()?,
            scope,
            has_since: since.is_some(),
            has_until: until.is_some(),
            transactions,
            continuation,
        })
    }
}
