//! Merges the roles' OpenAPI documents into one. A route that several roles serve lists each as a tag.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{entries, operations};

pub fn all(roles: &[(&str, Value)]) -> Result<Value> {
    let mut merged = roles[0].1.clone();
    merged["info"]["title"] = "plimsoll".into();
    merged["info"]["description"] =
        "The HTTP routes of all roles. Each role has its own port; a route's tags name the roles that \
         serve it."
            .into();
    let tag = |(role, document): &(&str, Value)| json!({ "name": role, "description": document["info"]["description"] });
    merged["tags"] = roles.iter().map(tag).collect();
    for (role, document) in &roles[1..] {
        for (name, schema) in entries(&document["components"]["schemas"]) {
            let known = &mut merged["components"]["schemas"][name];
            ensure!(known.is_null() || known == schema, "the {role} has another type named {name}");
            *known = schema.clone();
        }
        for (method, path, operation) in operations(document) {
            add(&mut merged["paths"][path][method], operation);
        }
    }
    for (name, _) in entries(&merged["components"]["schemas"]) {
        // Schemars numbers the types that share a name.
        ensure!(!name.ends_with(char::is_numeric), "give {name} a #[schemars(rename = ...)]");
    }
    let mut ids = BTreeSet::new();
    for (_, path, operation) in operations(&merged) {
        ensure!(ids.insert(operation["operationId"].as_str()), "{path} reuses an operationId");
    }
    Ok(merged)
}

fn add(known: &mut Value, operation: &Value) {
    let Some(Value::Array(tags)) = known.get_mut("tags") else {
        *known = operation.clone();
        return;
    };
    let role = operation["tags"][0].as_str().unwrap_or_default();
    tags.push(role.into());
    for (status, response) in entries(&operation["responses"]) {
        let known = &mut known["responses"][status];
        if known.is_null() {
            *known = response.clone();
        }
        for (media_type, content) in entries(&response["content"]) {
            add_alternative(&mut known["content"][media_type]["schema"], &content["schema"]);
        }
    }
}

fn add_alternative(known: &mut Value, schema: &Value) {
    if known.is_null() || known == schema {
        *known = schema.clone();
    } else if let Some(Value::Array(alternatives)) = known.get_mut("anyOf") {
        alternatives.push(schema.clone());
    } else {
        *known = json!({ "anyOf": [known.take(), schema] });
    }
}
