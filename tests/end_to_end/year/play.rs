//! Begins and ends the events. The test does only what the team would have to do anyway.

use holdfast_postgres_testing::{Server, connect};
use holdfast_tests::STEP_TIMEOUT;
use holdfast_types::JobState;
use std::time::Duration;
use tokio_postgres::Client;

use super::event::Event;
use super::journal::{Commit, FaultPeriod, Recovery, RecoveryTimes, SHOP};
use super::plan::Episode;
use super::recovery::wait_for;
use super::servers::drop_slots;
use super::world::{COLLECTION, FILL_ARCHIVE, World};

const CLOCK_OFFSET: Duration = Duration::from_secs(600);
/// The commits of this time are lost in a lossy failover.
const REPLICA_LAG: Duration = Duration::from_secs(5);
/// How far a provider's restore goes back.
const PROVIDER_LAG: Duration = Duration::from_secs(20);

/// What a full disk has left. A coordinator keeps more than that in reserve.
const LAST_FREE_BYTES: usize = 100 << 20;

const DAYS_OF_DEPLOYS: usize = 21;

/// The cause of an event, while it lasts.
enum Cause {
    StoppedNodes(Vec<usize>),
    CutOffNode(usize),
    WrongClock(usize),
    FullDisks,
    HangingStore,
    RevokedKey,
    OpenTransaction(Box<Client>),
    EmptyArchive,
    /// A full that was requested. Holds the job of the one before.
    RunningFull(u64),
}

impl World {
    /// Plays an episode, and waits until protection has returned.
    pub(super) fn play(&mut self, episode: &Episode) -> Recovery {
        std::thread::sleep(episode.pause);
        self.servers.provide_replica();
        let outcome = self.play_events(episode);
        let now = self.journal.now();
        let name = episode.name();
        match &outcome {
            Ok(_) => {
                self.journal.print(&format!("protected again after {name}"));
                for fault in &mut self.journal.lock().faults {
                    fault.time.end = fault.time.end.min(now);
                }
            }
            Err(reason) => self.journal.print(&format!("after {name}: {reason}")),
        }
        Recovery {
            episode: name,
            outcome,
        }
    }

    fn play_events(&mut self, episode: &Episode) -> Result<RecoveryTimes, String> {
        let mut events = episode.events.iter();
        if events.any(|event| event.needs_synchronised_slots()) {
            self.servers.wait_for_slots()?;
        }
        let mut causes = Vec::new();
        for (index, event) in episode.events.iter().enumerate() {
            if index > 0 {
                std::thread::sleep(episode.pause);
            }
            self.servers.application.assert_undisturbed();
            self.journal.print(&format!("EVENT {}", event.name()));
            if let Some(party) = event.party() {
                let time = self.journal.now()..Duration::MAX;
                self.journal.lock().faults.push(FaultPeriod { party, time });
            }
            causes.extend(self.begin(*event)?);
        }
        if !causes.is_empty() {
            std::thread::sleep(episode.length);
        }
        // A full can end only after the other causes.
        causes.sort_by_key(|cause| !matches!(cause, Cause::RunningFull(_)));
        for cause in causes.into_iter().rev() {
            self.end(cause)?;
        }
        self.journal.print("the causes have ended");
        self.wait_for_protection()
    }

    /// Begins an event. Returns its cause, unless that has already ended.
    fn begin(&mut self, event: Event) -> Result<Option<Cause>, String> {
        let cause = match event {
            Event::LeaderRestart => {
                let leader = self.wait_for_leader()?;
                self.nodes.all[leader].process.terminate(STEP_TIMEOUT);
                self.nodes.all[leader].process.restart();
                None
            }
            Event::Reboot => {
                for node in &mut self.nodes.all {
                    node.process.kill();
                }
                Some(Cause::StoppedNodes((0..self.nodes.all.len()).collect()))
            }
            Event::LostDisk => {
                let leader = self.wait_for_leader()?;
                self.nodes.all[leader].lose_disk();
                Some(Cause::StoppedNodes(vec![leader]))
            }
            Event::FullDisks => {
                for node in &self.nodes.all {
                    node.disk.fill_up_to(LAST_FREE_BYTES);
                }
                Some(Cause::FullDisks)
            }
            Event::CutOffLeader => {
                let leader = self.wait_for_leader()?;
                self.nodes.all[leader].namespace.cut_off();
                Some(Cause::CutOffNode(leader))
            }
            Event::ClockAhead => {
                let leader = self.wait_for_leader()?;
                self.nodes.all[leader].set_clock_ahead(CLOCK_OFFSET);
                Some(Cause::WrongClock(leader))
            }
            Event::StoreHangs => {
                self.store.hang();
                Some(Cause::HangingStore)
            }
            Event::NewStoreKey => {
                self.store.replace_key();
                Some(Cause::RevokedKey)
            }
            Event::LostSegment => {
                self.damage_segment(None)?;
                None
            }
            Event::TruncatedSegment => {
                self.damage_segment(Some("cut"))?;
                None
            }
            Event::Switchover => {
                self.servers.primary.stop();
                self.promote_with_slots();
                None
            }
            Event::Failover => {
                self.servers.primary.kill();
                self.promote_with_slots();
                None
            }
            Event::LossyFailover => {
                self.servers.lose_primary_after(REPLICA_LAG);
                self.promote_with_slots();
                None
            }
            Event::FailoverWithoutSlots => {
                self.fail_over_without_slots();
                None
            }
            Event::TwoFailovers => {
                self.fail_over_without_slots();
                self.wait_for_restore(Some(SHOP))?;
                self.journal.print("the second failover");
                self.fail_over_without_slots();
                None
            }
            Event::EarlierTime => {
                self.servers.lose_primary_after(PROVIDER_LAG);
                self.promote_without_slots();
                None
            }
            Event::Upgrade => {
                self.upgrade()?;
                None
            }
            Event::NewDatabase => Some(self.create_database()),
            Event::EmptiedDatabase => {
                self.servers.primary.psql("archive", "TRUNCATE invoices");
                // The next backup notices the loss.
                self.nodes.command("schedule run shop")?;
                Some(Cause::EmptyArchive)
            }
            Event::Full => Some(self.request_full()?),
            Event::Deploy => {
                self.servers.application.deploy();
                None
            }
            Event::WeeksOfDeploys => {
                for _ in 0..DAYS_OF_DEPLOYS {
                    self.servers.application.deploy();
                    std::thread::sleep(Duration::from_secs(2));
                }
                None
            }
            Event::Reconnection => {
                self.servers.cut_connections();
                None
            }
        };
        Ok(cause)
    }

    fn end(&mut self, cause: Cause) -> Result<(), String> {
        match cause {
            Cause::StoppedNodes(indexes) => {
                for index in indexes {
                    self.nodes.all[index].process.restart();
                }
            }
            Cause::CutOffNode(index) => self.nodes.all[index].namespace.reconnect(),
            Cause::WrongClock(index) => self.nodes.all[index].set_clock_ahead(Duration::ZERO),
            Cause::FullDisks => {
                self.wait_for_judgement_of_alert("disk_full")?;
                // The follower goes on alone.
                self.wait_for_restore(Some(SHOP))?;
                // Another node leads when the alert must end.
                let leader = self.wait_for_leader()?;
                let others = (0..self.nodes.all.len()).filter(|node| *node != leader);
                others.for_each(|node| self.nodes.all[node].disk.free());
                wait_for("a node with space leads", STEP_TIMEOUT, || {
                    self.wait_for_leader().ok().filter(|now| *now != leader)
                })?;
                self.nodes.all[leader].disk.free();
            }
            Cause::HangingStore => {
                self.wait_for_judgement_of_outage();
                self.store.answer_again();
            }
            Cause::RevokedKey => {
                self.wait_for_judgement_of_outage();
                self.save_connection("update")?;
            }
            Cause::OpenTransaction(session) => {
                // The new database may have to wait for the transaction, but no other.
                self.wait_for_restore(Some(SHOP))?;
                let commit = self.runtime.block_on(session.batch_execute("COMMIT"));
                commit.expect("the transaction ends");
            }
            Cause::EmptyArchive => {
                self.wait_for_judgement_of_alert("loss")?;
                self.servers.primary.psql("archive", FILL_ARCHIVE);
                let confirm = format!("backups confirm {COLLECTION}");
                self.nodes.command(&confirm)?;
                // The next loss is found only in comparison with a backup that has the rows.
                self.nodes.command("schedule run shop")?;
            }
            Cause::RunningFull(earlier) => {
                wait_for("the full succeeds", STEP_TIMEOUT, || {
                    let job = self.find_last_run("FULL")?;
                    (job.id != earlier && job.is_in(JobState::Succeeded)).then_some(())
                })?;
            }
        }
        Ok(())
    }

    /// Removes one of the next segments, or replaces its content.
    fn damage_segment(&self, content: Option<&str>) -> Result<(), String> {
        let known = self.store.list_segments();
        let key = wait_for("a segment is stored", STEP_TIMEOUT, || {
            let mut keys = self.store.list_segments().into_iter();
            keys.rfind(|key| !known.contains(key))
        })?;
        self.store.damage(&key, content);
        let now = self.journal.now();
        self.journal.lock().losses.push(now);
        Ok(())
    }

    fn fail_over_without_slots(&mut self) {
        self.servers.provide_replica();
        self.servers.primary.stop();
        self.promote_without_slots();
    }

    fn promote_with_slots(&mut self) {
        let server = self.servers.promote();
        self.switch_to(server);
    }

    fn promote_without_slots(&mut self) {
        let server = self.servers.promote();
        drop_slots(server);
        self.switch_to(server);
    }

    fn upgrade(&mut self) -> Result<(), String> {
        self.nodes.command("source prepare-upgrade shop")?;
        let server = self.servers.upgrade(self.releases.newest.clone());
        self.switch_to(server);
        Ok(())
    }

    fn switch_to(&mut self, server: &'static Server) {
        let lacking = self.servers.list_lacking_orders(server);
        let mut records = self.journal.lock();
        let before = records.discarded.len();
        records.discarded.extend(lacking);
        let count = records.discarded.len() - before;
        drop(records);
        self.servers.switch_to(server);
        self.journal
            .print(&format!("the new primary lacks {count} commits"));
    }

    /// Creates a database with one commit, while a transaction is open in another.
    fn create_database(&self) -> Cause {
        let primary = self.servers.primary;
        let session = self.runtime.block_on(async {
            let session = connect(primary, SHOP).await;
            let import = "BEGIN; INSERT INTO shop.products (name, price) VALUES ('imported', 1)";
            session.batch_execute(import).await.expect("an import");
            session
        });
        let database = format!("tenant_{}", self.journal.now().as_secs());
        primary.psql("postgres", &format!("CREATE DATABASE {database}"));
        let sql = "CREATE TABLE notes (id int PRIMARY KEY); INSERT INTO notes VALUES (1)";
        primary.psql(&database, sql);
        let commit = Commit {
            database,
            id: 1,
            time: self.journal.now(),
        };
        self.journal.lock().other_commits.push(commit);
        Cause::OpenTransaction(Box::new(session))
    }

    fn request_full(&self) -> Result<Cause, String> {
        let schedule = wait_for("the schedules are listed", STEP_TIMEOUT, || {
            self.find_schedule("FULL")
        })?;
        self.nodes
            .command(&format!("schedule run {}", schedule.id))?;
        Ok(Cause::RunningFull(schedule.last_job))
    }
}
