//! The global variables that should be equal on all servers, because they change an application's results.

/// Each variable, and its name in an option file if `plimsoll join` copies it. A flavor or version lacks some.
#[doc(hidden)]
pub const SHARED_SETTINGS: [(&str, Option<&str>); 29] = [
    ("time_zone", Some("default_time_zone")),
    ("sql_mode", Some("sql_mode")),
    // Before the collation, which it resets.
    ("character_set_server", Some("character_set_server")),
    ("collation_server", Some("collation_server")),
    ("transaction_isolation", Some("transaction_isolation")),
    ("tx_isolation", Some("transaction_isolation")),
    ("explicit_defaults_for_timestamp", None),
    ("group_concat_max_len", Some("group_concat_max_len")),
    ("div_precision_increment", Some("div_precision_increment")),
    ("default_week_format", Some("default_week_format")),
    ("lc_time_names", Some("lc_time_names")),
    ("autocommit", None),
    ("auto_increment_increment", None),
    ("block_encryption_mode", None),
    ("character_set_collations", None),
    ("default_storage_engine", None),
    ("ft_min_word_len", None),
    ("init_connect", None),
    ("innodb_default_row_format", None),
    ("innodb_ft_min_token_size", None),
    ("innodb_page_size", None),
    ("innodb_snapshot_isolation", None),
    ("innodb_strict_mode", None),
    ("lower_case_table_names", None),
    ("max_connections", None),
    ("old_mode", None),
    ("require_secure_transport", None),
    ("sql_require_primary_key", None),
    ("wait_timeout", None),
];
