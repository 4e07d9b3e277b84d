//! gRPC calls to a member, with deadlines and with errors that name the member.

use futures::StreamExt;
use futures::stream;
use holdfast_env::Net;
use holdfast_proto::v1;
use holdfast_proto::v1::mvcc_member_client::MvccMemberClient;
use holdfast_proto::{CallKind, ChannelOptions, MAX_MESSAGE_SIZE, channel, status_to_fault};
use holdfast_source::{Row, RowStream};
use holdfast_types::{ErrorCode, Fault, FaultKind};
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::wire;

/// The deadline of a call. Commits wait for a sync of the member's disk, which may be slow.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The deadline for the next message of a stream. A member sends nothing while it scans changes
/// that do not match.
const STREAM_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of one key's versions in a read, in bytes. It exceeds what a member of this
/// version sends, and guards against a broken one.
const MAX_BATCH_LENGTH: usize = 512 * 1024 * 1024;

/// The error text for a member that does not respond.
const UNREACHED: &str = "cannot be reached";

/// A connection to one member.
#[derive(Debug, Clone)]
pub(crate) struct MemberConnection {
    /// The member's name and address, for error messages.
    label: Arc<str>,
    client: MvccMemberClient<Channel>,
}

/// Opens a channel to a member. It connects lazily.
pub(crate) fn open_channel(net: Arc<dyn Net>, address: &str) -> Result<Channel, Fault> {
    let options = ChannelOptions {
        // Streams may last indefinitely, and calls set their own deadlines.
        call_timeout: None,
        ..ChannelOptions::default()
    };
    channel(net, address, options).map_err(|_| {
        Fault::invalid(format!("\"{}\" is not an address", address.escape_debug()))
            .hint("write it as host:port")
    })
}

impl MemberConnection {
    pub(crate) fn new(label: String, channel: Channel) -> Self {
        Self {
            label: label.into(),
            client: MvccMemberClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_SIZE)
                .max_encoding_message_size(MAX_MESSAGE_SIZE),
        }
    }

    /// Makes an idempotent call.
    pub(crate) async fn call<Q, A, F>(
        &self,
        request: Q,
        method: impl FnOnce(MvccMemberClient<Channel>, Request<Q>) -> F,
    ) -> Result<A, Fault>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        self.call_as(CallKind::Repeatable, request, method).await
    }

    /// Makes a call with a deadline. For a stream, the deadline covers only its start. The member
    /// receives the deadline and also stops at it.
    pub(crate) async fn call_as<Q, A, F>(
        &self,
        kind: CallKind,
        request: Q,
        method: impl FnOnce(MvccMemberClient<Channel>, Request<Q>) -> F,
    ) -> Result<A, Fault>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let mut request = Request::new(request);
        request.set_timeout(CALL_TIMEOUT);
        let call = method(self.client.clone(), request);
        match tokio::time::timeout(CALL_TIMEOUT, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.fault(&status, kind)),
            Err(_) => Err(self.silent(CALL_TIMEOUT, kind)),
        }
    }

    /// Converts a gRPC status to an error. Transport errors are labelled with the member.
    fn fault(&self, status: &Status, kind: CallKind) -> Fault {
        let mut fault = status_to_fault(status, kind);
        if status.details().is_empty() {
            if fault.code == ErrorCode::DeadlineExceeded {
                fault.code = ErrorCode::Unavailable;
            }
            fault = match fault.code {
                ErrorCode::Unavailable => fault
                    .context(format_args!("{} {UNREACHED}", self.label))
                    .with_kind(FaultKind::Unreachable),
                _ => fault.context(&self.label),
            };
        }
        fault
    }

    fn silent(&self, limit: Duration, kind: CallKind) -> Fault {
        let code = match kind {
            CallKind::Repeatable => ErrorCode::Unavailable,
            CallKind::Mutation => ErrorCode::Unknown,
        };
        Fault::new(
            code,
            format!(
                "{} {UNREACHED}: it did not respond for {} s",
                self.label,
                limit.as_secs()
            ),
        )
        .with_kind(FaultKind::Unreachable)
    }

    /// Receives the next message of a stream.
    pub(crate) async fn next<T>(&self, messages: &mut Streaming<T>) -> Result<Option<T>, Fault> {
        match tokio::time::timeout(STREAM_TIMEOUT, messages.message()).await {
            Ok(Ok(message)) => Ok(message),
            Ok(Err(status)) => Err(self.fault(&status, CallKind::Repeatable)),
            Err(_) => Err(self.silent(STREAM_TIMEOUT, CallKind::Repeatable)),
        }
    }

    /// Reads rows. Dropping the stream ends the read on the member.
    pub(crate) async fn read(&self, request: v1::MvccReadRequest) -> Result<RowStream, Fault> {
        let messages = self
            .call(request, |mut member, request| async move {
                member.read(request).await
            })
            .await?;
        let link = self.clone();
        let rows = stream::unfold(Some(messages), move |messages| {
            let link = link.clone();
            async move {
                let mut messages = messages?;
                match link.next_rows(&mut messages).await {
                    Ok(None) => None,
                    Ok(Some(rows)) => Some((Ok(rows), Some(messages))),
                    Err(fault) => Some((Err(fault), None)),
                }
            }
        });
        Ok(rows.boxed())
    }

    /// Receives the next batch of rows. A batch never splits the versions of a key.
    async fn next_rows(
        &self,
        messages: &mut Streaming<v1::MvccReadBatch>,
    ) -> Result<Option<Vec<Row>>, Fault> {
        let mut rows = Vec::new();
        let mut length = 0;
        loop {
            match self.next(messages).await? {
                None if rows.is_empty() => return Ok(None),
                None => {
                    return Err(Fault::unavailable(format!(
                        "{} ended a read in the middle of a key",
                        self.label
                    )));
                }
                Some(batch) => {
                    rows.extend(batch.rows.into_iter().map(|row| {
                        let row = wire::row_from_wire(row);
                        length += row.logical_len();
                        row
                    }));
                    if length > MAX_BATCH_LENGTH {
                        return Err(Fault::precondition(format!(
                            "{} sent too much data for one key",
                            self.label
                        )));
                    }
                    if !batch.continues && !rows.is_empty() {
                        return Ok(Some(rows));
                    }
                }
            }
        }
    }
}
