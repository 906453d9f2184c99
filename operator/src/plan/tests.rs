//! Tests of the planner: each case has an observed state and the expected actions.

mod bootstrap;
mod feature_level;
mod old_data;
mod old_views;
mod rolling_update;
mod scaling;
pub(crate) mod scenario;
mod volumes;
mod warnings;
