//! Renders the OpenAPI documents as `docs/reference/http-api.md`.

use serde_json::Value;

use super::{entries, operations};

const INTRODUCTION: &str = "\
# HTTP API

<!-- Generated: PLIMSOLL_BLESS=1 cargo test --test main openapi::generated -->

The [router](#router), the [agent](#agent) and the [coordinator](#coordinator) each have their own HTTP port.
[schemas/openapi.json](../../schemas/openapi.json) describes the same routes as OpenAPI 3.1.

Every route except `/healthz`, `/readyz` and the dashboard's files needs the [credentials](../operate/security.md) in `[http]`, usually `Authorization: Bearer TOKEN`,
and can answer 400 (invalid request), 401 (missing or wrong token), 403 (read-only token, or a cross-site request) or 408 (the body arrived too slowly) with an
[Error](#error). A request body can have up to 2 MiB. Later versions may add routes, fields and values.

Every route answers 400 to a query parameter that is not listed here. A route without a request body accepts only an empty one, `null` or `{}`.
";

/// The introduction covers this description, and the statuses 401, 403 and 408.
const INVALID: &str = "Invalid request.";

pub fn render(roles: &[(&str, Value)], merged: &Value) -> String {
    let mut page = INTRODUCTION.to_owned();
    for (role, document) in roles {
        let (first, rest) = role.split_at(1);
        let description = text(&document["info"]["description"]);
        page += &format!("\n## {}{rest}\n\n{description}\n", first.to_uppercase());
        for (method, path, operation) in operations(document) {
            page += &format!("\n### `{} {path}`\n\n{}", method.to_uppercase(), route(operation));
        }
    }
    page += "\n## Types\n\nA field marked `?` may be absent.\n";
    for (name, schema) in entries(&merged["components"]["schemas"]) {
        page += &format!("\n### {name}\n\n{}", definition(schema));
    }
    page
}

/// A JSON string as one line of Markdown, without rustdoc's link brackets.
fn text(value: &Value) -> String {
    let line = Vec::from_iter(value.as_str().unwrap_or_default().split_whitespace()).join(" ");
    line.replace("[`", "`").replace("`]", "`").replace('|', "\\|")
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn table(head: [&str; 3], rows: impl IntoIterator<Item = [String; 3]>) -> String {
    let rows: String = rows.into_iter().map(|row| format!("| {} |\n", row.join(" | "))).collect();
    if rows.is_empty() {
        rows
    } else {
        format!("\n| {} |\n|---|---|---|\n{rows}", head.join(" | "))
    }
}

fn route(operation: &Value) -> String {
    let summary = format!("{}. {}", text(&operation["summary"]), text(&operation["description"]));
    let mut section = format!("{}\n", summary.trim_end());
    if let Some(body) = operation.get("requestBody") {
        let optional = if body["required"] == true { "" } else { " (optional)" };
        section += &format!("\nRequest body{optional}: {}\n", content(&body["content"]));
    }
    let parameters = items(&operation["parameters"]).map(|parameter| {
        let required = if parameter["required"] == true { ", required" } else { "" };
        let name = format!("`{}` ({}{required})", text(&parameter["name"]), text(&parameter["in"]));
        [name, kind(&parameter["schema"]), text(&parameter["description"])]
    });
    section += &table(["Parameter", "Type", "Meaning"], parameters);
    let responses = entries(&operation["responses"]).filter(|(status, one)| {
        !["401", "403", "408"].contains(status) && one["description"] != INVALID
    });
    let responses = responses.map(|(status, response)| {
        let headers = entries(&response["headers"])
            .map(|(name, header)| format!(" Header `{name}`: {}", text(&header["description"])));
        let meaning = text(&response["description"]) + &headers.collect::<String>();
        [status.to_owned(), content(&response["content"]), meaning]
    });
    section + &table(["Status", "Body", "Meaning"], responses)
}

fn content(content: &Value) -> String {
    let each = entries(content).map(|(media_type, one)| match media_type {
        "application/json" => kind(&one["schema"]),
        other => format!("`{other}`"),
    });
    Vec::from_iter(each).join(" or ")
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    items(&schema["anyOf"]).chain(items(&schema["oneOf"]))
}

/// A type in a few words. A named type is a link.
fn kind(schema: &Value) -> String {
    if let Some((_, name)) = schema["$ref"].as_str().and_then(|path| path.rsplit_once('/')) {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    let values = items(&schema["enum"]).chain(schema.get("const"));
    let mut kinds: Vec<String> = values.map(|value| format!("`{value}`")).collect();
    if kinds.is_empty() {
        let types = items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
        kinds.extend(types.map(|name| named_kind(name, schema)));
    }
    if kinds.is_empty() {
        kinds.extend(alternatives(schema).map(kind));
    }
    if kinds.is_empty() { "any".to_owned() } else { kinds.join(" or ") }
}

fn named_kind(name: &str, schema: &Value) -> String {
    let fields = fields(schema).map(|[name, kind, _]| format!("{name}: {kind}"));
    let fields = Vec::from_iter(fields).join(", ");
    let values = schema.get("additionalProperties").filter(|values| values.is_object());
    match (name, values) {
        ("array", _) => format!("array of {}", kind(&schema["items"])),
        ("object", Some(values)) => format!("map of {}", kind(values)),
        ("object", None) if !fields.is_empty() => format!("{{{fields}}}"),
        _ => name.to_owned(),
    }
}

fn fields(schema: &Value) -> impl Iterator<Item = [String; 3]> {
    entries(&schema["properties"]).map(|(name, field)| {
        let optional = if items(&schema["required"]).any(|one| one == name) { "" } else { "?" };
        [format!("`{name}`{optional}"), kind(field), text(&field["description"])]
    })
}

fn definition(schema: &Value) -> String {
    let mut section = text(&schema["description"]);
    for base in items(&schema["allOf"]) {
        section += &format!(" It also has the fields of {}.", kind(base));
    }
    let variants: String = alternatives(schema)
        .filter(|variant| kind(variant) != "any")
        .map(|variant| format!("- {} {}", kind(variant), text(&variant["description"])))
        .map(|line| format!("{}\n", line.trim_end()))
        .collect();
    let fields = table(["Field", "Type", "Meaning"], fields(schema));
    if fields.is_empty() && variants.is_empty() {
        section += &format!(" Type: {}.", kind(schema));
    }
    let variants = if variants.is_empty() { variants } else { format!("\nOne of:\n\n{variants}") };
    format!("{}\n{fields}{variants}", section.trim())
}
