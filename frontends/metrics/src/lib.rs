//! Serves metrics of jobs, schedules, workers and holds to Prometheus, as OpenMetrics text at
//! `/metrics`.
//!
//! This crate counts nothing itself. Every scrape queries the coordinator, so the metrics show the
//! cluster's replicated state and survive the loss of the scraped node.

mod exposition;
mod server;

pub use exposition::ScrapeData;
pub use server::MetricsServer;
