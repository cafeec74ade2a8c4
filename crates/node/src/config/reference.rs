//! Generates docs/reference/configuration.md from the JSON schema.

use serde_json::Value;

use super::{EXAMPLE, schema};

/// The page's prose, with a placeholder each for the tables and the example.
const TEMPLATE: &str = include_str!("reference.md");
/// The file's top-level tables, in the order of the example.
const ORDER: [&str; 5] = ["cluster", "http", "agent", "coordinator", "router"];

/// The configuration reference as Markdown: what `plimsoll reference config` prints.
pub fn reference() -> String {
    let root: Value = serde_json::from_str(&schema()).expect("a schema is plain JSON");
    let mut tables = String::new();
    for name in ORDER {
        section(&root, name, &root["properties"][name], &mut tables);
    }
    TEMPLATE.replace("{tables}\n", &tables).replace("{example}\n", EXAMPLE)
}

/// The definition that a reference, an optional value or an array's items point to.
fn resolve<'a>(root: &'a Value, schema: &'a Value) -> &'a Value {
    if let Some(inner) = schema.pointer("/anyOf/0").or(schema.get("items")) {
        return resolve(root, inner);
    }
    let pointer = schema["$ref"].as_str().and_then(|name| name.strip_prefix('#'));
    pointer.and_then(|pointer| root.pointer(pointer)).unwrap_or(schema)
}

fn section(root: &Value, path: &str, property: &Value, page: &mut String) {
    let table = resolve(root, property);
    let Some(keys) = table["properties"].as_object() else { return };
    let is_required = |key: &str| {
        table["required"].as_array().is_some_and(|all| all.iter().any(|one| one == key))
    };
    let mut keys: Vec<_> = keys.iter().collect();
    keys.sort_by_key(|(key, _)| (!is_required(key), *key));
    let heading = if property["type"] == "array" { format!("[{path}]") } else { path.to_owned() };
    *page += &format!("### `[{heading}]`\n\n{}\n\n", description(table));
    *page += "| Key | Type | Default | Meaning |\n|---|---|---|---|\n";
    for (key, schema) in &keys {
        let text = description(schema).replace('|', "\\|");
        let (meaning, default) = match text.split_once(" Default: ") {
            Some((meaning, default)) => (meaning, default.trim_end_matches('.')),
            None => (&*text, if is_required(key) { "required" } else { "none" }),
        };
        *page += &format!("| `{key}` | {} | {default} | {meaning} |\n", type_name(root, schema));
    }
    *page += "\n";
    for (key, schema) in keys {
        section(root, &format!("{path}.{key}"), schema, page);
    }
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().unwrap_or_default().replace('\n', " ")
}

fn type_name(root: &Value, property: &Value) -> String {
    let schema = resolve(root, property);
    if let Some(choices) = schema["oneOf"].as_array() {
        let choices: Vec<_> = choices.iter().map(|choice| choice["const"].to_string()).collect();
        return choices.join(", ");
    }
    let kind = schema["type"].as_str().or(schema["type"][0].as_str()).unwrap_or_default();
    let name = schema["title"].as_str().unwrap_or(if kind == "object" { "table" } else { kind });
    if property["type"] == "array" { format!("list of {name}s") } else { name.to_owned() }
}
