//! `tail --to`. Kafka is librdkafka's mock cluster, which kafka-python reads. The webhook checks signatures with the
//! package standardwebhooks. Their copies must equal SELECT. `tansu` has a real broker.

mod broker;
mod copy;
mod faults;
mod kafka;
mod python;
mod receiver;
mod tansu;
mod webhook;
