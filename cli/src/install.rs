//! The commands that run peers on this machine, and that connect the command to them.

pub mod config;
pub mod local;
pub mod node;
pub mod server;
