//! Replaces the descriptions that schemars takes from doc comments.

use serde_json::Value;

use super::Texts;

/// Sets the description of the schema, and of the named fields and enumerated values in it.
pub(super) fn replace(schema: &mut Value, text: &str, fields: Texts) {
    schema["description"] = text.into();
    for (name, text) in fields {
        assert!(describe(schema, name, text), "there is no field or value {name} in {schema}");
    }
}

/// Returns whether `name` was found.
fn describe(schema: &mut Value, name: &str, text: &str) -> bool {
    let mut found = false;
    // A unit variant, or a variant whose tag field has this value.
    let fields = schema["properties"].as_object().into_iter().flat_map(|fields| fields.values());
    if fields.chain([&*schema]).any(|one| one["const"] == name) {
        schema["description"] = text.into();
        found = true;
    }
    if let Some(field) = schema.get_mut("properties").and_then(|fields| fields.get_mut(name)) {
        field["description"] = text.into();
        found = true;
    }
    for variant in schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten() {
        // A variant that is written as `{"name": ...}`.
        let is_variant = variant["required"].as_array().is_some_and(|names| *names == [name]);
        if is_variant && variant["properties"][name].get("const").is_none() {
            variant["description"] = text.into();
            found = true;
        } else {
            found |= describe(variant, name, text);
        }
    }
    found
}
