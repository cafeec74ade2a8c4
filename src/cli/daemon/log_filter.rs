//! Translates log filters that were written for an earlier release to today's targets. Pure.

/// A target of 543ad4d after `plimsoll::`, and that of 4017f12. Submodules have kept their names.
const MODULES: &[(&str, &str)] = &[
    ("ack", "plimsoll_replication::ack"),
    ("apply", "plimsoll_mysql_backend::apply"),
    ("archive", "plimsoll_replication::archive"),
    ("backoff", "plimsoll_node::backoff"),
    ("binlog", "plimsoll_mysql::binlog"),
    ("certificate", "plimsoll_node::certificate"),
    ("changes", "plimsoll_mysql::changes"),
    ("cluster", "plimsoll_node::cluster"),
    ("config", "plimsoll_node::config"),
    ("coordinator", "plimsoll_coordinator"),
    ("doctor", "plimsoll_mysql_backend::doctor"),
    ("explain", "plimsoll_node::explain"),
    ("feed", "plimsoll_mysql_backend::feed"),
    ("freshness", "plimsoll_node::freshness"),
    ("hook", "plimsoll_node::hook"),
    ("http", "plimsoll_node::http"),
    ("lag", "plimsoll_node::lag"),
    ("log", "plimsoll_replication::log"),
    ("metrics", "plimsoll_node::metrics"),
    ("performance", "plimsoll_replication::performance"),
    ("protocol", "plimsoll_mysql::protocol"),
    ("quorum", "plimsoll_replication::quorum"),
    ("renewal", "plimsoll_node::renewal"),
    ("report", "plimsoll_replication::report"),
    ("report::reach", "plimsoll_mysql::reach"),
    ("router", "plimsoll_router"),
    ("server", "plimsoll_mysql::server"),
    ("ship", "plimsoll_replication::ship"),
    ("stamp", "plimsoll_replication::stamp"),
    ("tail", "plimsoll_mysql::tail"),
    ("timestamp", "plimsoll_replication::timestamp"),
    ("token", "plimsoll_node::token"),
    ("verify", "plimsoll_mysql_backend::verify"),
    ("wall_clock", "plimsoll_node::wall_clock"),
    ("wire", "plimsoll_node::wire"),
];

/// As [`MODULES`], for the agent and each of its files that wrote log lines.
const AGENT: &[(&str, &str)] = &[
    ("agent", "plimsoll_agent"),
    ("agent::archiving", "plimsoll_agent::storage::archive_upload"),
    ("agent::arming", "plimsoll_agent::mysql::semi_sync::switch"),
    ("agent::attach", "plimsoll_agent::mysql::capture::attach"),
    ("agent::blocked", "plimsoll_agent::replica::blocked"),
    ("agent::catch_up", "plimsoll_agent::source::catch_up"),
    ("agent::commit_watch", "plimsoll_agent::rejoin::commit_watch"),
    ("agent::counter", "plimsoll_agent::source::acknowledge"),
    ("agent::drain", "plimsoll_agent::source::mysql::drain"),
    ("agent::eligibility", "plimsoll_agent::eligibility::handle"),
    ("agent::eligibility::checker", "plimsoll_agent::eligibility::checker"),
    ("agent::eligibility::http", "plimsoll_agent::http::eligibility"),
    ("agent::eligibility::publish", "plimsoll_agent::eligibility::publish"),
    ("agent::event_scheduler", "plimsoll_agent::mysql::event_scheduler"),
    ("agent::feed_catalog", "plimsoll_agent::http::feed_catalog"),
    ("agent::fence", "plimsoll_agent::rejoin::fence"),
    ("agent::filters", "plimsoll_agent::mysql::health::filters"),
    ("agent::fitness", "plimsoll_agent::replica::promotion_check"),
    ("agent::gtid_baseline", "plimsoll_agent::source::mysql::save_baseline"),
    ("agent::guard", "plimsoll_agent::mysql::semi_sync::guard"),
    ("agent::handover", "plimsoll_agent::source::switchover"),
    ("agent::handover", "plimsoll_agent::source::mysql::read_only"),
    ("agent::held_tail", "plimsoll_agent::http::rejoin"),
    ("agent::http", "plimsoll_agent::http::server"),
    ("agent::inquiry", "plimsoll_agent::eligibility::fetch"),
    ("agent::keeping", "plimsoll_agent::storage::maintenance"),
    ("agent::measuring", "plimsoll_agent::coordinator::performance"),
    ("agent::member", "plimsoll_agent::peers::listener"),
    ("agent::member", "plimsoll_agent::storage::open"),
    ("agent::memory", "plimsoll_agent::coordinator::view_cache"),
    ("agent::mending", "plimsoll_agent::storage::repair"),
    ("agent::native::replica", "plimsoll_agent::native::replica"),
    ("agent::native::source", "plimsoll_agent::native::source"),
    ("agent::opener", "plimsoll_agent::source::mysql::enable_writes"),
    ("agent::persist", "plimsoll_agent::source::retry"),
    ("agent::probe", "plimsoll_agent::mysql::health::source_probe"),
    ("agent::recompression", "plimsoll_agent::storage::recompression"),
    ("agent::reign", "plimsoll_agent::source::epoch"),
    ("agent::reign", "plimsoll_agent::source::mysql::dump"),
    ("agent::reign::change", "plimsoll_agent::source::epoch::membership"),
    ("agent::rejoin", "plimsoll_agent::rejoin::demote"),
    ("agent::replica", "plimsoll_agent::replica::role"),
    ("agent::restoring", "plimsoll_agent::storage::archive_restore"),
    ("agent::showing", "plimsoll_agent::source::mysql::visibility"),
    ("agent::shutdown", "plimsoll_agent::source::shutdown"),
    ("agent::simulated", "plimsoll_agent::simulated"),
    ("agent::source", "plimsoll_agent::source::role"),
    ("agent::source", "plimsoll_agent::source::mysql::prepare"),
    ("agent::state", "plimsoll_agent::state::shared"),
    ("agent::stuck", "plimsoll_agent::health::commits"),
    ("agent::tailing", "plimsoll_agent::mysql::capture::reader"),
    ("agent::undo", "plimsoll_agent::rejoin::undo"),
    ("agent::verification", "plimsoll_agent::verify::lease"),
];

/// Modules of 4017f12 that write log lines and have moved: the old parent, the new parent, and their names.
const MOVED: &[(&str, &str, &str)] = &[
    ("plimsoll::cli", "plimsoll::cli::daemon", "role up"),
    ("plimsoll_agent", "plimsoll_agent::engine::mysql", "eligibility rejoin seed snapshot verify"),
    (
        "plimsoll_agent::http",
        "plimsoll_agent::engine::mysql::http",
        "applier eligibility feed_catalog rejoin",
    ),
    (
        "plimsoll_agent::mysql",
        "plimsoll_agent::engine::mysql",
        "capture event_scheduler health semi_sync",
    ),
    ("plimsoll_agent::native", "plimsoll_agent::engine::mysql::native", "replica source"),
    ("plimsoll_agent::native::postgres", "plimsoll_agent::engine::postgres::native", "primary"),
    ("plimsoll_agent::postgres_server", "plimsoll_agent::engine::postgres", "server"),
    (
        "plimsoll_agent::postgres_server",
        "plimsoll_agent::engine::postgres::replica",
        "backlog copied feed rejoin takeover",
    ),
    (
        "plimsoll_agent::postgres_server",
        "plimsoll_agent::engine::postgres::source",
        "primary promote protection switchover upkeep without_login",
    ),
    (
        "plimsoll_agent::replica",
        "plimsoll_agent::engine::mysql::replica",
        "blocked promotion_check role",
    ),
    ("plimsoll_agent::source", "plimsoll_agent::engine::mysql::source", "shutdown"),
    (
        "plimsoll_agent::source::mysql",
        "plimsoll_agent::engine::mysql::source",
        "drain dump enable_writes own_rows prepare read_only save_baseline visibility",
    ),
    ("plimsoll_mysql_backend::apply", "plimsoll_mysql_backend::apply::execute", "early prefetch"),
    ("plimsoll_mysql_backend::apply", "plimsoll_mysql_backend::apply::plan", "compact"),
    ("plimsoll_postgres", "plimsoll_mysql_to_postgres", "apply detach"),
    ("plimsoll_postgres::physical", "plimsoll_postgres", "directory"),
];

/// A module of c0fcdae that wrote log lines, and where they are written now.
const RENAMED: &[(&str, &str)] = &[
    ("plimsoll::cli::setup::replacement", "plimsoll::setup::host::replacement"),
    ("plimsoll::cli::setup::service", "plimsoll::setup::invitations::service"),
    ("plimsoll_agent::engine::mysql::health::stuck", "plimsoll_agent::health::commits"),
    ("plimsoll_coordinator::agents", "plimsoll_coordinator::api::agents"),
    ("plimsoll_coordinator::core", "plimsoll_coordinator::leader::task"),
    ("plimsoll_coordinator::history::recorder", "plimsoll_coordinator::leader::recorder"),
    ("plimsoll_coordinator::run", "plimsoll_coordinator::leader::election"),
    ("plimsoll_coordinator::watching", "plimsoll_coordinator::leader::recovery"),
    ("plimsoll_router::mysql::exchange", "plimsoll_router::mysql::routing::exchange"),
    ("plimsoll_router::mysql::face", "plimsoll_router::mysql::login::greeting"),
    ("plimsoll_router::mysql::release_probe", "plimsoll_router::mysql::routing::release_probe"),
    ("plimsoll_router::mysql::replication", "plimsoll_router::mysql::routing::replication"),
    ("plimsoll_router::mysql::session_defaults", "plimsoll_router::mysql::session::defaults"),
];

/// `filter`, with a copy of each directive for every new target that its old target stands for.
/// `EnvFilter` still parses the result, so an invalid filter stays invalid.
pub(crate) fn translate(filter: &str) -> String {
    let split =
        |directive| str::split_at(directive, directive.find(['[', '=']).unwrap_or(directive.len()));
    let mut directives: Vec<(&str, &str)> = filter.split(',').map(split).collect();
    // The longer target takes precedence, and `EnvFilter` keeps the last of two equal ones.
    directives.sort_by_key(|(target, _)| target.len());
    let mut translated = vec![filter.to_owned()];
    for (target, rest) in directives {
        let renamed = target.strip_prefix("plimsoll::").map(new_targets).unwrap_or_default();
        let moved: Vec<String> =
            renamed.iter().map(String::as_str).chain([target]).flat_map(moved_targets).collect();
        translated.extend(renamed.into_iter().chain(moved).map(|new| new + rest));
    }
    translated.join(",")
}

/// A target selects every module whose path starts with it, even in the middle of a name.
fn new_targets(target: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for (_, new) in MODULES.iter().chain(AGENT).filter(|(old, _)| old.starts_with(target)) {
        // A needlessly long target would override the user's own directives for new targets.
        if !found.iter().any(|parent| new.starts_with(parent)) {
            found.push((*new).to_owned());
        }
    }
    for (old, new) in MODULES {
        if let Some(inner) = target.strip_prefix(old).filter(|inner| inner.starts_with("::")) {
            found.push(format!("{new}{inner}"));
        }
    }
    found
}

/// The modules that `target` selected in 4017f12 or c0fcdae, and no longer selects by itself.
fn moved_targets(target: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (from, to, names) in MOVED {
        for name in names.split(' ') {
            let old = format!("{from}::{name}");
            let inner = target.strip_prefix(&old).or(old.starts_with(target).then_some(""));
            found.extend(inner.map(|inner| format!("{to}::{name}{inner}")));
        }
    }
    for (old, new) in RENAMED {
        if old.starts_with(target) || found.iter().any(|moved| old.starts_with(moved)) {
            found.push((*new).to_owned());
        }
    }
    found.retain(|new| !new.starts_with(target));
    found
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tracing::{Level, enabled};
    use tracing_subscriber::EnvFilter;

    use super::*;

    /// The most verbose level that is enabled for each target, as one letter: D, I, W, or - for none.
    macro_rules! levels {
        ($($target:literal),*) => {
            String::from_iter([$(
                if enabled!(target: $target, Level::DEBUG) { 'D' }
                else if enabled!(target: $target, Level::INFO) { 'I' }
                else if enabled!(target: $target, Level::WARN) { 'W' }
                else { '-' }
            ),*])
        };
    }

    fn selected(filter: &str) -> String {
        let filter = EnvFilter::try_new(translate(filter)).unwrap();
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).finish();
        tracing::subscriber::with_default(subscriber, || {
            let _span = tracing::info_span!(target: "plimsoll_replication::ship", "send", peer = 2)
                .entered();
            levels!(
                "plimsoll::cli::daemon::role",
                "plimsoll_replication::ship::sender",
                "plimsoll_coordinator::failover::detect",
                "plimsoll_coordinator::leader::election",
                "plimsoll_agent::source::epoch::ship",
                "plimsoll_agent::source::epoch::membership",
                "plimsoll_agent::source::role",
                "plimsoll_agent::source::acknowledge",
                "mysql_async"
            )
        })
    }

    #[test]
    fn old_and_new_targets_select_the_same_lines() {
        for (filter, expected) in [
            ("info", "IIIIIIIII"),
            ("info,plimsoll::ship=debug", "IDIIIIIII"),
            ("plimsoll=debug", "DDDDDDDD-"),
            ("plimsoll::coordinator::run=debug", "---D-----"),
            ("plimsoll_coordinator::run=debug", "---D-----"),
            ("plimsoll::cli=debug", "D--------"),
            ("plimsoll::cli::role=debug", "D--------"),
            ("plimsoll::ship::sender", "-D-------"),
            ("plimsoll::agent=warn,plimsoll::agent::reign=debug", "----DDWW-"),
            ("plimsoll::agent::reign::change=warn,plimsoll::agent::re=debug", "----DW---"),
            ("plimsoll::agent::reign=debug,plimsoll::agent::re=warn", "----DD---"),
            ("plimsoll::agent::source=debug", "------D--"),
            ("info,plimsoll::coordinator::failover=off", "II-IIIIII"),
            // A span's directive enables everything inside that span.
            ("warn,plimsoll::ship[send{peer=2}]=debug", "DDDDDDDDD"),
            ("warn,plimsoll::ship[send{peer=3}]=debug", "WWWWWWWWW"),
            ("warn,plimsoll::router[send]=debug", "WWWWWWWWW"),
            ("warn,[send]=debug", "DDDDDDDDD"),
            ("plimsoll_agent::source=debug", "----DDDD-"),
            ("plimsoll::agent=warn,plimsoll_agent::source::epoch=debug", "----DDWW-"),
        ] {
            assert_eq!(selected(filter), expected, "{filter}");
        }
        assert!(EnvFilter::try_new(translate("plimsoll::ship=loud")).is_err());
    }

    #[test]
    fn an_old_target_selects_no_other_file_of_the_agent() {
        for (target, _) in AGENT {
            let translated = new_targets(target);
            for (old, new) in AGENT {
                let selected = translated.iter().any(|prefix| new.starts_with(prefix));
                assert_eq!(selected, old.starts_with(target), "{target} and {new}");
            }
        }
    }

    #[test]
    fn every_new_target_is_a_module() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let renamed = MODULES
            .iter()
            .chain(AGENT)
            .map(|(_, new)| moved_targets(new).pop().unwrap_or_else(|| (*new).to_owned()));
        let moved = MOVED
            .iter()
            .flat_map(|(_, to, names)| names.split(' ').map(move |name| format!("{to}::{name}")));
        for new in &renamed
            .chain(moved)
            .chain(RENAMED.iter().map(|(_, new)| (*new).to_owned()))
            .collect::<Vec<_>>()
        {
            let (name, module) = new.split_once("::").unwrap_or((new, "lib"));
            let folder =
                name.replace("plimsoll_", "crates/").replace("plimsoll", ".").replace('_', "-");
            let path = root.join(folder).join("src").join(module.replace("::", "/"));
            let exists = path.with_extension("rs").is_file() || path.join("mod.rs").is_file();
            assert!(exists, "{new} has moved: update this table");
        }
    }
}
