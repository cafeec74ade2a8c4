//! The effects of SET.

use super::{Change, Reader, Resource, StoredCode};
use crate::defaults::affects_results;
use crate::statement::Setting;
use crate::statement::set::{
    AT_SOURCE, Assignment, Value, assignments, characteristic, is_off, plain_name,
};
use crate::statement::tokens::Tokens;

/// An assignment changes only the flags that it names, so the last one does not replace earlier ones.
const FLAG_SETS: [&str; 4] =
    ["debug", "optimizer_switch", "optimizer_trace", "optimizer_trace_features"];

/// Whether the text means the same under every `sql_mode` and character set.
pub fn is_portable(sql: &[u8]) -> bool {
    sql.is_ascii() && !sql.contains(&b'\\')
}

/// Whether later statements are parsed differently.
pub fn changes_syntax(change: &Change) -> bool {
    let names = ["sql_mode", "names", "character_set_client"];
    matches!(change, Change::Set(setting) if names.contains(&setting.name.as_str()))
}

fn constant(name: &str, sql: &[u8]) -> Change {
    Change::Set(Setting { name: name.to_owned(), sql: sql.to_vec(), computed: false })
}

fn computed(name: &str) -> Change {
    Change::Set(Setting { name: name.to_owned(), sql: Vec::new(), computed: true })
}

impl Reader<'_> {
    /// `tokens` is after SET.
    pub(super) fn set(&mut self, tokens: &mut Tokens<'_>) {
        let mut counted = true;
        for (assignment, sql) in assignments(tokens, self.context.facts) {
            match assignment {
                Assignment::Session(name, value) => self.push(session(name, value, sql)),
                Assignment::Names if is_portable(sql) => self.push(constant("names", sql)),
                // CHARACTER SET takes the collation from the default database of the moment.
                Assignment::Names | Assignment::CharacterSet => self.push(computed("names")),
                Assignment::Transaction(all) => {
                    self.changes.list.extend(all.iter().map(|words| transaction(words)));
                }
                Assignment::NextTransaction => self.push(Change::NextTransaction),
                Assignment::User { name: Some(name), number: true } if is_portable(sql) => {
                    self.push(constant(&format!("@{name}"), sql));
                }
                Assignment::User { name: Some(name), .. } => self.push(Change::Variable(name)),
                Assignment::User { name: None, .. } => {
                    self.push(Change::Hold(Resource::UnknownVariables));
                }
                Assignment::Role(roles) => {
                    counted &= self.is_mariadb();
                    self.push(match is_portable(roles) {
                        true => Change::Role([b"ROLE ", roles].concat()),
                        false => Change::Hold(Resource::Unknown),
                    });
                }
                Assignment::ResourceGroup => {
                    counted = false;
                    self.push(Change::Hold(Resource::SourceSetting("resource group".to_owned())));
                }
                Assignment::Account => counted &= self.is_mariadb(),
                Assignment::Global => {}
                Assignment::Unclear => {
                    counted = false;
                    self.push(Change::Runs(StoredCode::Unreadable));
                }
            }
        }
        self.changes.counts.sets += u64::from(counted);
    }
}

/// One characteristic of `SET SESSION TRANSACTION`. Each replaces only its own kind.
fn transaction(words: &[&[u8]]) -> Change {
    let isolation = words.first().is_some_and(|word| word.eq_ignore_ascii_case(b"ISOLATION"));
    let name = if isolation { "transaction_isolation" } else { "transaction_read_only" };
    constant(name, &[b"SESSION TRANSACTION ", words.join(&b' ').as_slice()].concat())
}

fn session(name: String, value: Value<'_>, sql: &[u8]) -> Change {
    let value = match value {
        Value::Constant(value) if is_portable(sql) => Some(value),
        _ => None,
    };
    let is = |word: &str| value.is_some_and(|value| value.eq_ignore_ascii_case(word.as_bytes()));
    let on = is("1") || is("ON") || is("TRUE");
    let replayable = match name.as_str() {
        _ if plain_name(name.as_bytes()).is_none() => return Change::Hold(Resource::Unknown),
        "last_insert_id" | "identity" => return Change::InsertId,
        source_only if AT_SOURCE.contains(&source_only) => {
            let default = is("DEFAULT") || is("AUTOMATIC") || source_only == "sql_log_bin" && on;
            let change = if default { Change::Release } else { Change::Hold };
            return change(Resource::SourceSetting(name));
        }
        "sql_auto_is_null" => value.is_some_and(is_off) || is("DEFAULT"),
        // USE overwrites them.
        "character_set_database" | "collation_database" => false,
        // Its value does not say whether the clock is running.
        "timestamp" => value.is_some(),
        _ => true,
    };
    let key = characteristic(&name).unwrap_or(&name);
    match value {
        _ if !replayable => Change::Hold(Resource::Setting(name)),
        // It means the source's default. Drivers reset sql_select_limit around reads, which must not need the source.
        _ if is("DEFAULT")
            && affects_results(key)
            && !["sql_select_limit", "sql_auto_is_null"].contains(&key) =>
        {
            computed(key)
        }
        Some(_) if !FLAG_SETS.contains(&key) => constant(key, sql),
        _ => computed(key),
    }
}
