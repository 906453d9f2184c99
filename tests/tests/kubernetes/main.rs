//! Tests of Hypercubes on Kubernetes, in the kind cluster of `tests/kind/up`.
//!
//! Ignored tests take long; `tests/run --all` includes them.

mod apply;
mod archive;
mod authentication;
mod autoscaler;
mod bench;
mod deletion;
mod helm;
mod invalid_resources;
mod kafka;
mod kafka_groups;
mod kafka_producers;
mod kafka_users;
mod kubectl_wait;
mod lost_pods;
mod minikube;
mod multiple_hypercubes;
mod old_volumes;
mod outages;
mod port_forward;
mod readme;
mod retained_volumes;
mod rolling_updates;
mod scale;
mod security;
mod swapped_volumes;
mod topics;
mod zones;
