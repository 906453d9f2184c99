//! Tests of hypercubes of real processes on this machine, and of the files that are shipped with them.

#![allow(clippy::unwrap_used, reason = "clippy allows unwrap in tests, but not in their helpers")]

mod administration;
mod archive;
mod authentication;
mod bad_input;
mod commands;
mod compaction;
mod consumer_groups;
mod crashes;
mod damage;
mod data_directories;
mod everyday;
mod examples;
mod failover;
mod full_disk;
mod health;
mod ill_peers;
mod images;
mod kafka_clients;
mod manifests;
mod membership;
mod network_partitions;
mod old_disks;
mod one_machine;
mod owners;
mod paused_processes;
mod readme;
mod recovery;
mod security;
mod servers;
mod small_container;
mod tiers;
mod transactions;
mod unsafe_recovery;
mod unsafe_recovery_metadata;
