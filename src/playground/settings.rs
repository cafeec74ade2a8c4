//! The option file of a server, and the accounts that it makes at its first start.
//!
//! Every server has the same options, so that they may swap roles: each writes a binlog in full row format and
//! protects its commits by semi-sync from its first moment on, and each starts read-only with the event scheduler off.
//! The source's agent makes it writable (I17).

use super::installation::{Installation, ServerFlavor};
use super::layout::{AGENT_USER, Layout, Server, USER};

/// The file with [`at_start`].
pub const AT_START: &str = "start.sql";

/// Same on both flavors.
const COMMON: &str = "\
# relative to the data folder, because a socket's path is short
socket=server.sock
pid-file=server.pid
skip-name-resolve
log-bin=binlog
binlog_format=ROW
binlog_row_image=FULL
binlog_row_metadata=FULL
sync_binlog=1
innodb_flush_log_at_trx_commit=1
read_only=ON
event_scheduler=OFF
# small, so that several fit one machine
innodb_buffer_pool_size=64M
performance_schema=OFF
max_allowed_packet=64M
";

const MARIADB: &str = "\
innodb_log_file_size=64M
extra-max-connections=10
";

/// The timeouts are the largest that the flavors accept: never fall back to asynchronous.
const MARIADB_SEMI_SYNC: &str = "\
rpl_semi_sync_master_wait_point=AFTER_SYNC
rpl_semi_sync_master_timeout=18446744073709551615
rpl_semi_sync_master_wait_no_slave=ON
";

const MYSQL: &str = "\
innodb_redo_log_capacity=64M
gtid_mode=ON
enforce_gtid_consistency=ON
";

const MYSQL_SEMI_SYNC: &str = "\
plugin-load-add=semisync_source.so
rpl_semi_sync_source_enabled=ON
rpl_semi_sync_source_wait_point=AFTER_SYNC
rpl_semi_sync_source_timeout=4294967295
rpl_semi_sync_source_wait_no_replica=ON
";

/// Lines that a data folder is initialised with; the sizes must be those it runs with.
pub fn initial_options(installation: &Installation) -> String {
    let size = match installation.flavor {
        ServerFlavor::Mariadb => "innodb_log_file_size=64M",
        ServerFlavor::Mysql => "loose-innodb_redo_log_capacity=64M",
    };
    format!("[mysqld]\n{}\n{size}\ninnodb_buffer_pool_size=64M\n", installation.needs.join("\n"))
}

pub fn options(layout: &Layout, server: &Server, installation: &Installation) -> String {
    let added = layout.server_options.join("\n");
    let (flavor, semi_sync, fallback) = match installation.flavor {
        ServerFlavor::Mariadb => (MARIADB, MARIADB_SEMI_SYNC, "extra-port".to_owned()),
        ServerFlavor::Mysql => {
            (MYSQL, MYSQL_SEMI_SYNC, format!("admin-address={}\nadmin-port", server.listen.ip()))
        }
    };
    format!(
        "[mysqld]\n{needs}\ndatadir={data}\ntmpdir={temporary}\nserver-id={number}\n\
         bind-address={address}\nport={port}\n\
         {fallback}={fallback_port}\n{COMMON}{flavor}{semi_sync}{init_file}{open}{added}\n",
        init_file = match &*at_start(layout, installation) {
            "" => String::new(),
            _ => format!("init-file={}\n", layout.conf().join(AT_START).display()),
        },
        semi_sync = if layout.bare || layout.observe { "" } else { semi_sync },
        open = if (layout.bare || layout.observe) && server.number == 1 {
            "read_only=OFF\n"
        } else {
            ""
        },
        needs = installation.needs.join("\n"),
        data = layout.home(&server.name).display(),
        temporary = layout.temporary(server).display(),
        number = server.number,
        address = server.listen.ip(),
        port = server.listen.port(),
        fallback_port = server.fallback_port,
    )
}

/// Statements of every start. MariaDB's crash recovery logs the DDL that it completes, and would wait for an ACK before
/// anyone can connect, so semi-sync is enabled only afterwards. A source that begins in observe mode starts as its agent
/// has stored.
pub fn at_start(layout: &Layout, installation: &Installation) -> String {
    match installation.flavor {
        ServerFlavor::Mariadb if layout.observe => crate::server::startup::init_file_text(false),
        ServerFlavor::Mariadb if !layout.bare => {
            "SET GLOBAL rpl_semi_sync_master_enabled=ON;\n".to_owned()
        }
        _ => String::new(),
    }
}

/// Statements of the first start, one a line. They bypass the binlog, where a commit would wait for an ACK that no
/// agent sends yet.
pub fn accounts(layout: &Layout) -> String {
    let mut text = String::from("SET SESSION sql_log_bin=0;\n");
    for (user, password) in [(USER, &layout.password), (AGENT_USER, &layout.agent_password)] {
        text += &format!("CREATE USER '{user}'@'%' IDENTIFIED BY '{password}';\n");
        text += &format!("GRANT ALL PRIVILEGES ON *.* TO '{user}'@'%' WITH GRANT OPTION;\n");
    }
    text
}
