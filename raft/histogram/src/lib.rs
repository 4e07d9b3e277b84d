//! Replaces the `base2histogram` crate, through `[patch]` in the workspace's manifest, with
//! histograms that record nothing.
//!
//! openraft fills histograms even without its `runtime-stats` feature, which is the only way to read
//! them. The first one builds 26 MB of lookup tables. That delays every coordinator's start, and so
//! every one-shot command.
//!
//! This crate has only what openraft needs to compile. Delete it when openraft is at 0.10.2 or
//! later, which leaves the histograms out by itself.

use std::fmt;
use std::marker::PhantomData;

/// A histogram that stays empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates a histogram.
    #[must_use]
    pub fn new() -> Self {
        Self(PhantomData)
    }

    /// Ignores a value.
    pub fn record(&mut self, _value: u64) {}

    /// Ignores a repeated value.
    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns the statistics of no values.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The number of values and their percentiles, which are all zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("not recorded")
    }
}

/// A chart that stays empty.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates a chart.
    #[must_use]
    pub fn new() -> Self {
        Self
    }

    /// Ignores a histogram.
    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
