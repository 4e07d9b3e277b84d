//! Tests of the store against a naive model, under faults, and for cost.

mod cost;
mod faults;
mod model;
mod properties;
