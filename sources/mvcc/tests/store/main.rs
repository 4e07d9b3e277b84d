//! Tests of the store against the conformance suite and a naive model, under faults, and for cost.

mod conformance;
mod cost;
mod faults;
mod model;
mod properties;
