//! Ordinary situations in which a backup tool easily gives a wrong result, fails without need, or
//! harms the application.

mod answers;
mod bugs_and_migrations;
mod collections;
mod comparisons;
mod deploys;
mod limits;
mod merges;
mod omissions;
mod overlooked_ddl;
mod protection;
mod quiet_times;
mod schedules;
mod targets;
mod times;
mod timescale;
mod undos;
mod yielding;
