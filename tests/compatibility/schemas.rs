//! The released JSON schemas still hold. Unlike a recorded response, they also have
//! the fields that only a cluster in trouble shows. Other tests keep `schemas/` equal to the code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

use super::fixture::{FOURTH, unpack};
use crate::openapi::{entries, operations};
use crate::support::{Result, ensure};

const UPGRADING: &str = include_str!("../../CHANGELOG.md");

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Input,
    Output,
}

/// What a schema says about one field.
#[derive(Debug, Default)]
struct Field {
    types: BTreeSet<String>,
    values: BTreeSet<String>,
    required: BTreeSet<String>,
    default: Option<Value>,
}

/// By path, so that the names of types do not matter.
type Fields = BTreeMap<String, Field>;

fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(all) => all,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

fn collect(root: &Value, schema: &Value, path: &str, fields: &mut Fields) {
    let texts = |key: &str| items(&schema[key]).iter().map(Value::to_string);
    let field = fields.entry(path.to_owned()).or_default();
    field.types.extend(texts("type"));
    field.values.extend(texts("enum").chain(texts("const")));
    field.required.extend(texts("required"));
    field.default = field.default.take().or_else(|| schema.get("default").cloned());
    let target = schema["$ref"].as_str().map(|name| root.pointer(&name[1..]).expect(name));
    let alternatives = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|key| items(&schema[key]));
    for part in alternatives.chain(target) {
        collect(root, part, path, fields);
    }
    let elements = ["items", "prefixItems", "additionalProperties"].into_iter();
    let elements = elements.flat_map(|key| items(&schema[key])).filter(|one| one.is_object());
    for (name, inner) in entries(&schema["properties"]).chain(elements.map(|one| ("*", one))) {
        collect(root, inner, &format!("{path}.{name}"), fields);
    }
}

fn of_schema(schema: &Value) -> Fields {
    let mut fields = Fields::new();
    collect(schema, schema, "", &mut fields);
    fields
}

fn of_routes(document: &Value, direction: Direction) -> Fields {
    let mut fields = Fields::new();
    for (method, path, operation) in operations(document) {
        let route = format!("{method} {path}");
        let mut bodies = Vec::from_iter(entries(&operation["responses"]));
        if direction == Direction::Input {
            bodies = vec![("body", &operation["requestBody"])];
            let roles = items(&operation["tags"]).iter().map(Value::to_string).collect();
            fields.insert(route.clone(), Field { values: roles, ..Field::default() });
            for parameter in items(&operation["parameters"]) {
                let name = format!("{} {}", parameter["in"], parameter["name"]);
                collect(document, &parameter["schema"], &format!("{route} {name}"), &mut fields);
                let required = (parameter["required"] == true).then_some(name);
                fields.entry(route.clone()).or_default().required.extend(required);
            }
        }
        for (name, body) in bodies {
            fields.insert(format!("{route} {name}"), Field::default());
            for (kind, part) in entries(&body["content"]).chain(entries(&body["headers"])) {
                collect(document, &part["schema"], &format!("{route} {name} {kind} "), &mut fields);
            }
        }
    }
    fields
}

/// The changes that would break a program written for `released`.
fn breaks(released: &Fields, now: &Fields, direction: Direction) -> Vec<String> {
    let holds = |old: &Field, new: &Field| {
        let (sender, receiver) =
            if direction == Direction::Input { (old, new) } else { (new, old) };
        sender.types.is_subset(&receiver.types)
            && receiver.required.is_subset(&sender.required)
            && old.values.is_subset(&new.values)
            && (direction == Direction::Output
                || old.default.is_none()
                || old.default == new.default)
    };
    let changed = released.iter().filter_map(|(path, old)| match now.get(path) {
        Some(new) if holds(old, new) => None,
        Some(new) => Some(format!("{path} was {old:?}, and is {new:?}")),
        None => Some(format!("{path} is gone")),
    });
    changed.collect()
}

#[test]
fn routes_status_changes_and_configuration_keep_their_fields() -> Result<()> {
    let released = unpack(FOURTH, "schemas")?;
    let current = Path::new(env!("CARGO_MANIFEST_DIR")).join("schemas");
    for (name, direction) in [
        ("openapi.json", Direction::Input),
        ("openapi.json", Direction::Output),
        ("status.schema.json", Direction::Output),
        ("change.schema.json", Direction::Output),
        ("config.schema.json", Direction::Input),
    ] {
        let read = |directory: &Path| -> Result<Fields> {
            let file: Value = serde_json::from_slice(&std::fs::read(directory.join(name))?)?;
            Ok(if name == "openapi.json" { of_routes(&file, direction) } else { of_schema(&file) })
        };
        let (mut old, new) = (read(released.path())?, read(&current)?);
        // The changelog's table of new defaults names the key.
        for (path, field) in old.iter_mut().filter(|_| name == "config.schema.json") {
            field.default.take_if(|_| {
                UPGRADING.contains(&format!("| `{}` |", path.trim_start_matches('.')))
            });
        }
        // For a parameter, it gives the old value.
        for (path, field) in old.iter_mut().filter(|_| name == "openapi.json") {
            let parameter = path.rsplit('"').nth(1).unwrap_or(path);
            field.default.take_if(|value| UPGRADING.contains(&format!("`{parameter}={value}`")));
        }
        ensure!(old.len() > 20, "{name}: the fixture has only {old:?}");
        let found = breaks(&old, &new, direction);
        ensure!(found.is_empty(), "{name}:\n{}", found.join("\n"));
    }
    Ok(())
}

#[test]
fn only_breaking_changes_are_reported() {
    let old = json!({
        "properties": { "a": { "$ref": "#/$defs/A" }, "b": {} },
        "required": ["a"],
        "$defs": { "A": { "type": "string", "enum": ["x", "y"], "default": "x" } },
    });
    for (pointer, value, expected) in [
        ("/properties", json!({ "a": old["$defs"]["A"], "b": {}, "c": {} }), [false, false]),
        ("/properties", json!({ "a": old["$defs"]["A"] }), [true, true]),
        ("/$defs/A/enum", json!(["x"]), [true, true]),
        ("/$defs/A/type", json!(["string", "null"]), [false, true]),
        ("/$defs/A/default", json!("y"), [true, false]),
        ("/required", json!([]), [false, true]),
        ("/required", json!(["a", "b"]), [true, false]),
    ] {
        let mut new = old.clone();
        *new.pointer_mut(pointer).unwrap() = value;
        let is_broken =
            |direction| !breaks(&of_schema(&old), &of_schema(&new), direction).is_empty();
        assert_eq!([Direction::Input, Direction::Output].map(is_broken), expected, "{new}");
    }
}
