//! One old database with its standby, as a cutover's command sees them.

use holdfast_postgres_restore::{Marks, RestoreServer};
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, JobId, MovedDatabase};

use super::POLL_INTERVAL;
use super::old_database::OldDatabase;
use super::orders::{Order, OrderReply, Task};
use super::record::CutoverRecord;
use super::recovery::{Course, OldStage, StandbyStage, choose_course};
use super::signal::Signal;
use crate::position::StandbyPosition;
use crate::promotion::late_definitions::OPENED;

#[derive(Debug)]
pub(super) struct DatabaseMove {
    pub(super) old: OldDatabase,
    pub(super) server: RestoreServer,
    /// The standby's name.
    pub(super) name: String,
    /// It is in the standby, and has the signal.
    pub(super) session: Session,
    /// The last order to the promotion.
    order: Option<Order>,
}

/// Describes a database on a server, as the mark of a moved database does.
pub(super) fn describe_place(name: &str, server: &RestoreServer) -> String {
    MovedDatabase::write_place(name, &server.dsn().address())
}

pub(super) fn refuse_non_standby(name: &str) -> Fault {
    let message = format!("database {} is not a standby", name.escape_debug());
    Fault::precondition(message).hint(
        "it may be promoted already; if the old database is open as well, both accept writes, so close or drop one of them",
    )
}

impl DatabaseMove {
    pub(super) async fn open(
        old: OldDatabase,
        server: &RestoreServer,
        name: &str,
    ) -> Result<Self, Fault> {
        let session = server.hidden_session(name, None).await?;
        Signal::Hurry.raise(&session).await?;
        Ok(Self {
            old,
            server: server.clone(),
            name: name.to_owned(),
            session,
            order: None,
        })
    }

    pub(super) fn new_place(&self) -> String {
        describe_place(&self.name, &self.server)
    }

    pub(super) async fn read_position(&self) -> Result<StandbyPosition, Fault> {
        let position = StandbyPosition::read(&self.session).await?;
        position.ok_or_else(|| refuse_non_standby(&self.name))
    }

    /// Finds out what earlier cutovers have left. It opens new sessions, because the cutover's may be lost.
    pub(super) async fn find_course(&self) -> Result<Course, Fault> {
        let session = self.server.hidden_session(&self.name, None).await?;
        let closing = self.old.read_closing().await?;
        let position = StandbyPosition::read(&session).await?;
        let record = match position {
            Some(_) => CutoverRecord::read(&session).await?,
            None => None,
        };
        let old = match (&closing, &record) {
            (None, _) => OldStage::Open,
            (Some(closing), Some(CutoverRecord::Closed { version, .. }))
                if closing.version == *version =>
            {
                OldStage::ClosedForMove
            }
            (Some(closing), None) if closing.new_place == Some(self.new_place()) => {
                OldStage::ClosedForMove
            }
            (Some(_), _) => OldStage::ClosedOtherwise,
        };
        let standby = match (position.map(|position| position.is_promoted), record) {
            (None, _) => StandbyStage::Finished,
            (Some(true), Some(CutoverRecord::Closed { time, .. })) => StandbyStage::Promoted(time),
            (Some(true), _) => StandbyStage::PromotedAlone,
            (Some(false), Some(CutoverRecord::Closed { time, .. })) => StandbyStage::Closed(time),
            (Some(false), Some(CutoverRecord::Closing)) => StandbyStage::Closing,
            (Some(false), None) => StandbyStage::Untouched,
        };
        Ok(choose_course(standby, old))
    }

    /// Gives the promotion its first order, or its next one.
    pub(super) async fn give_order(&mut self, job: Option<JobId>, task: Task) -> Result<(), Fault> {
        let order = match (job, &self.order) {
            (Some(job), _) => Order {
                job,
                number: 0,
                task,
            },
            (None, Some(last)) => Order {
                job: last.job,
                number: last.number + 1,
                task,
            },
            (None, None) => return Err(Fault::internal("a cutover has no promotion")),
        };
        order.store(&self.session).await?;
        self.order = Some(order);
        Ok(())
    }

    /// Returns the answer to the last order, if it has come.
    pub(super) async fn read_answer(&self) -> Result<Option<OrderReply>, Fault> {
        let last = self.order.as_ref().map(|order| (order.job, order.number));
        let answer = OrderReply::read(&self.session).await?;
        Ok(answer.filter(|answer| last == Some((answer.job, answer.number))))
    }

    /// Waits for an answer while the application waits too, so not for a promotion that must prepare anew.
    pub(super) async fn expect_answer(&self) -> Result<OrderReply, Fault> {
        loop {
            let answer = self.read_answer().await?;
            if !Signal::Prepared.is_raised(&self.session).await? {
                let message = format!(
                    "the prepared promotion of {} was lost, because a definition has changed or its worker has stopped",
                    self.name.escape_debug()
                );
                return Err(
                    Fault::precondition(message).hint("try again when no migration is running")
                );
            }
            match answer {
                Some(answer) => return Ok(answer),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The promotion's session outlasts its commit, so the signal is read first.
    pub(super) async fn wait_for_commit(&self) -> Result<(), Fault> {
        loop {
            let is_prepared = Signal::Prepared
                .is_raised(&self.session)
                .await
                .unwrap_or(false);
            if self.is_open().await? {
                return Ok(());
            }
            if !is_prepared {
                let name = self.name.escape_debug();
                return Err(Fault::precondition(format!(
                    "the prepared promotion of {name} was lost"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the application can use the new database. A promotion may end this session or drop its
    /// marks at any moment, so an error only counts if a new session gets it too.
    pub(super) async fn is_open(&self) -> Result<bool, Fault> {
        match read_openness(&self.session).await {
            Ok(is_open) => Ok(is_open),
            Err(_) => {
                let session = self.server.hidden_session(&self.name, None).await?;
                match read_openness(&session).await {
                    Err(_) => read_openness(&session).await,
                    read => read,
                }
            }
        }
    }

    /// Removes the traces of a cutover that has gone back. Its promotion gives up, if it still runs.
    pub(super) async fn forget_attempt(&self) -> Result<(), Fault> {
        let session = self.server.hidden_session(&self.name, None).await?;
        Order::withdraw(&session).await?;
        CutoverRecord::remove(&session).await
    }
}

async fn read_openness(session: &Session) -> Result<bool, Fault> {
    let marks = Marks::of_standby();
    if !marks.exist(session).await? {
        return Ok(true);
    }
    Ok(!marks
        .with_prefix(session, &format!("phase/{OPENED}"))
        .await?
        .is_empty())
}
