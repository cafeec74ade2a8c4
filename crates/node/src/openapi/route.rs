//! Describes one route: its parameters, request body and responses.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use super::Document;
use crate::http::Refusal;

const JSON: &str = "application/json";

/// One method of one path.
pub struct Route<'a> {
    pub(super) api: &'a mut Document,
    pub(super) method: &'static str,
    pub(super) path: &'static str,
}

impl Route<'_> {
    fn operation(&mut self) -> &mut Value {
        &mut self.api.paths[self.path][self.method]
    }

    fn response(&mut self, status: u16) -> &mut Value {
        &mut self.operation()["responses"][status.to_string()]
    }

    pub(super) fn set(mut self, key: &str, value: Value) -> Self {
        self.operation()[key] = value;
        self
    }

    /// Adds the responses that [`crate::http::serve`] can give before the handler runs.
    pub(super) fn authenticated(self) -> Self {
        let errors = [
            (400, "Invalid request."),
            (401, "The token is missing or wrong."),
            (403, "The token is read-only, or a browser sent the request for another site."),
            (408, "The request body did not arrive in time."),
        ];
        let challenge = json!({ "type": "string" });
        self.errors(&errors).response_header(401, "WWW-Authenticate", "The scheme.", challenge)
    }

    /// Adds a paragraph to the summary.
    pub fn details(self, text: &str) -> Self {
        self.set("description", text.into())
    }

    fn parameter(mut self, place: &str, name: &str, text: &str, schema: Value) -> Self {
        let mut parameter = json!({ "name": name, "in": place, "description": text });
        parameter["schema"] = schema;
        match &mut self.operation()["parameters"] {
            Value::Array(parameters) => parameters.push(parameter),
            none => *none = json!([parameter]),
        }
        self
    }

    /// Marks a parameter as required.
    pub fn required(mut self, name: &str) -> Self {
        let parameters = self.operation()["parameters"].as_array_mut().into_iter().flatten();
        for parameter in parameters.filter(|parameter| parameter["name"] == name) {
            parameter["required"] = true.into();
        }
        self
    }

    /// Describes `{name}` in the path.
    pub fn name(self, text: &str) -> Self {
        let schema = json!({ "type": "string", "minLength": 1 });
        self.parameter("path", "name", text, schema).required("name")
    }

    /// Adds an optional request header.
    pub fn header(self, name: &str, text: &str, schema: Value) -> Self {
        self.parameter("header", name, text, schema)
    }

    /// Adds the fields of `T` as query parameters.
    ///
    /// # Panics
    /// `texts` does not name exactly the fields of `T`.
    pub fn query<T: JsonSchema>(mut self, texts: &[(&str, &str)]) -> Self {
        let settings = SchemaSettings::draft2020_12().with(|all| all.inline_subschemas = true);
        let mut whole = settings.into_generator().into_root_schema_for::<T>().to_value();
        let count = whole["properties"].as_object().map_or(0, serde_json::Map::len);
        assert!(count == texts.len(), "{}: describe every query parameter", self.path);
        for (name, text) in texts {
            let mut schema = whole["properties"][name].take();
            assert!(schema.is_object(), "{} has no query parameter {name}", self.path);
            as_parameter(&mut schema);
            self = self.parameter("query", name, text, schema);
        }
        let required = whole["required"].as_array().into_iter().flatten();
        required.filter_map(Value::as_str).fold(self, Route::required)
    }

    /// Adds a JSON request body.
    pub fn body<T: JsonSchema>(self, required: bool) -> Self {
        let schema = self.api.requests.subschema_for::<T>();
        let content = json!({ JSON: { "schema": schema } });
        self.set("requestBody", json!({ "required": required, "content": content }))
    }

    /// Adds a JSON response. A further one with the same status is an alternative.
    pub fn json<T: JsonSchema>(mut self, status: u16, text: &str) -> Self {
        let schema = self.api.responses.subschema_for::<T>().to_value();
        let known = &mut self.response(status)["content"][JSON]["schema"];
        if known.is_null() || *known == schema {
            *known = schema;
        } else if let Some(Value::Array(alternatives)) = known.get_mut("anyOf") {
            alternatives.push(schema);
        } else {
            *known = json!({ "anyOf": [known.take(), schema] });
        }
        self.status(status, text)
    }

    /// Adds responses with the usual error body.
    pub fn errors(self, errors: &[(u16, &str)]) -> Self {
        errors.iter().fold(self, |route, (status, text)| route.json::<Refusal>(*status, text))
    }

    /// Adds a response that is not JSON.
    pub fn text(mut self, status: u16, media_type: &str, text: &str) -> Self {
        self.response(status)["content"][media_type] = json!({ "schema": { "type": "string" } });
        self.status(status, text)
    }

    /// Adds a response without a body, or another sentence to the description of a response.
    pub fn status(mut self, status: u16, text: &str) -> Self {
        let description = &mut self.response(status)["description"];
        *description = format!("{} {text}", description.as_str().unwrap_or_default()).trim().into();
        self
    }

    /// Adds a header to a response.
    pub fn response_header(mut self, status: u16, name: &str, text: &str, schema: Value) -> Self {
        let header = &mut self.response(status)["headers"][name];
        header["description"] = text.into();
        header["schema"] = schema;
        self
    }
}

/// Removes doc comments, and `null`: a query parameter is left out instead.
fn as_parameter(schema: &mut Value) {
    if let Some(Value::Array(alternatives)) = schema.get_mut("anyOf") {
        *schema = alternatives.swap_remove(0);
    }
    if let Some(Value::Array(types)) = schema.get_mut("type") {
        schema["type"] = types.swap_remove(0);
    }
    let Some(schema) = schema.as_object_mut() else { return };
    schema.remove("description");
    if let Some(Value::Array(values)) = schema.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    if let Some(Value::Array(variants)) = schema.remove("oneOf") {
        schema.insert("enum".into(), variants.iter().map(|one| one["const"].clone()).collect());
        schema.insert("type".into(), "string".into());
    }
}
