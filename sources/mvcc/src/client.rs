//! A client for applications.

use bytes::Bytes;
use holdfast_env::Net;
use holdfast_proto::{CallKind, v1};
use holdfast_source::{ReadRequest, Row, RowStream, Source};
use holdfast_types::{Fault, Hlc, KeyRange, Position, Relation, TableName, Target, Window};
use std::sync::Arc;

use crate::mutation::{Mutation, check_transaction};
use crate::read::hlc;
use crate::remote::RemoteMember;
use crate::store::MemberStatus;
use crate::wire;

/// An application's client of one member. Clones share the connection.
///
/// If the response to a modifying call is lost, the call fails with `Unknown`. It may or may not
/// have taken effect.
#[derive(Debug, Clone)]
pub struct MvccClient {
    member: RemoteMember,
}

impl MvccClient {
    /// Creates a client of the member at `address` (`host:port`). It connects lazily.
    ///
    /// # Errors
    /// The address is malformed.
    pub fn new(net: Arc<dyn Net>, address: &str) -> Result<Self, Fault> {
        let member = RemoteMember::new(net, "mvcc", address)?;
        Ok(Self { member })
    }

    /// Returns the member's interface for backups.
    #[must_use]
    pub fn source(&self) -> &RemoteMember {
        &self.member
    }

    /// Checks that the member responds.
    ///
    /// # Errors
    /// The member does not respond.
    pub async fn ping(&self) -> Result<(), Fault> {
        self.member
            .link()
            .call(
                v1::MvccPing { nonce: 1 },
                |mut member, request| async move { member.ping(request).await },
            )
            .await
            .map(|_| ())
    }

    /// Returns the member's current position.
    ///
    /// # Errors
    /// The member cannot be reached.
    pub async fn position(&self) -> Result<Hlc, Fault> {
        hlc(self.member.position(Position::Hlc(Hlc::ZERO)).await?)
    }

    /// Creates a database.
    ///
    /// # Errors
    /// The name is taken or invalid.
    pub async fn create_database(&self, name: &str) -> Result<Hlc, Fault> {
        let request = v1::MvccCreateDatabaseRequest {
            name: name.to_owned(),
        };
        let link = self.member.link();
        link.call_as(
            CallKind::Mutation,
            request,
            |mut member, request| async move { member.create_database(request).await },
        )
        .await
        .map(wire::position_from_wire)
    }

    /// Creates a table. The definition is opaque to the store.
    ///
    /// # Errors
    /// The database does not exist, or the name is taken or invalid.
    pub async fn create_table(
        &self,
        name: &TableName,
        definition: impl Into<Bytes>,
    ) -> Result<Relation, Fault> {
        let request = v1::MvccCreateTableRequest {
            name: Some(wire::table_to_wire(name)),
            definition: definition.into(),
        };
        let link = self.member.link();
        let relation = link
            .call_as(
                CallKind::Mutation,
                request,
                |mut member, request| async move { member.create_table(request).await },
            )
            .await?;
        wire::relation_from_wire(relation)
    }

    /// Commits all mutations atomically, at one position.
    ///
    /// # Errors
    /// A table does not exist, a row or the transaction is too large, or the disk is full.
    pub async fn write(&self, mutations: Vec<Mutation>) -> Result<Hlc, Fault> {
        self.commit(mutations, None).await
    }

    /// Commits a transaction, unless one of its keys has changed since a position
    /// (`FailedPrecondition`).
    ///
    /// # Errors
    /// As for [`MvccClient::write`].
    pub async fn write_unless_changed(
        &self,
        mutations: Vec<Mutation>,
        since: Hlc,
    ) -> Result<Hlc, Fault> {
        self.commit(mutations, Some(since)).await
    }

    async fn commit(&self, mutations: Vec<Mutation>, since: Option<Hlc>) -> Result<Hlc, Fault> {
        // The member checks this too, but the transport would reject an oversized message first,
        // with an unhelpful error.
        check_transaction(&mutations)?;
        let request = v1::MvccWriteRequest {
            mutations: mutations.into_iter().map(wire::mutation_to_wire).collect(),
            unless_changed_since: since.map(wire::position_to_wire),
        };
        let link = self.member.link();
        link.call_as(
            CallKind::Mutation,
            request,
            |mut member, request| async move { member.write(request).await },
        )
        .await
        .map(wire::position_from_wire)
    }

    /// Reads one row at `at`, or at the current position. Also returns the position that was read.
    ///
    /// # Errors
    /// There is no such table, or history is gone.
    pub async fn get(
        &self,
        table: &TableName,
        key: impl Into<Bytes>,
        at: Option<Hlc>,
    ) -> Result<(Hlc, Option<Row>), Fault> {
        let request = v1::MvccGetRequest {
            table: Some(wire::table_to_wire(table)),
            key: key.into(),
            at: at.map(wire::position_to_wire),
        };
        let response = self
            .member
            .link()
            .call(request, |mut member, request| async move {
                member.get(request).await
            })
            .await?;
        let at = wire::required(response.at, "the position that was read")?;
        Ok((at, response.row.map(wire::row_from_wire)))
    }

    /// Returns the table that has this name at `at`.
    ///
    /// # Errors
    /// There is no such table.
    pub async fn table(&self, table: &TableName, at: Hlc) -> Result<Relation, Fault> {
        let target = Target::Tables(vec![table.clone()]);
        let relations = self.member.describe(&target, Position::Hlc(at)).await?;
        relations
            .into_iter()
            .next()
            .ok_or_else(|| wire::missing("the table that was asked for"))
    }

    /// Streams the rows of a table as of a position or now, in key order.
    ///
    /// # Errors
    /// There is no such table, or history is gone.
    pub async fn scan(
        &self,
        table: &TableName,
        range: KeyRange,
        at: Option<Hlc>,
    ) -> Result<RowStream, Fault> {
        let at = match at {
            Some(at) => at,
            None => self.position().await?,
        };
        let relation = self.table(table, at).await?.id;
        let window = Window {
            after: None,
            upto: Position::Hlc(at),
            history: false,
        };
        let request = ReadRequest {
            relation,
            range,
            window,
        };
        self.member.read(request).await
    }

    /// Returns the member's contents and counters.
    ///
    /// # Errors
    /// The member cannot be reached.
    pub async fn status(&self) -> Result<MemberStatus, Fault> {
        let status = self
            .member
            .link()
            .call(v1::MvccStatusRequest {}, |mut member, request| async move {
                member.status(request).await
            })
            .await?;
        wire::status_from_wire(status)
    }
}
