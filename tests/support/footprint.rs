//! Options that make a test cluster small. Allocating and zeroing memory and files is much of the cost of a start.
//! None of them changes durability, the binlog or the result of a statement.

use super::Flavor;

const BOTH: [&str; 7] = [
    "innodb_log_buffer_size=2M",
    "innodb_autoextend_increment=4",
    "innodb_buffer_pool_load_at_startup=OFF",
    "innodb_buffer_pool_dump_at_shutdown=OFF",
    "innodb_purge_threads=1",
    // There are more threads than processors, so the holder of a lock is seldom running.
    "innodb_sync_spin_loops=0",
    "key_buffer_size=1M",
];
const MARIADB: [&str; 1] = ["aria_pagecache_buffer_size=8M"];
const MYSQL: [&str; 5] = [
    "innodb_redo_log_capacity=16M",
    "innodb_doublewrite_pages=16",
    "innodb_read_io_threads=1",
    "innodb_write_io_threads=1",
    "innodb_parallel_read_threads=1",
];
pub const POSTGRES: [&str; 2] = ["shared_buffers=16MB", "jit=off"];
/// Every member allocates a whole segment in each epoch.
pub const SEGMENT: &str = "segment = \"4MiB\"";

/// Playground arguments to put before the test's `own`, which override them.
pub fn arguments(flavor: Flavor, own: &[&str]) -> Vec<&'static str> {
    let specific: &[&str] = match flavor {
        Flavor::Mariadb => &MARIADB,
        Flavor::Mysql => &MYSQL,
    };
    let options = BOTH.iter().chain(specific);
    let mut all: Vec<&str> = options.flat_map(|option| ["--server-option", option]).collect();
    if own.contains(&"--postgres-replicas") {
        all.extend(POSTGRES.iter().flat_map(|option| ["--postgres-option", option]));
    }
    if !own.iter().any(|argument| argument.starts_with("segment =")) {
        all.extend(["--agent-option", SEGMENT]);
    }
    all
}
