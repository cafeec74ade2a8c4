//! Declares each HTTP route once, for the server and for its OpenAPI document.
//!
//! `tests/openapi` merges the roles' documents into `schemas/openapi.json` and `docs/reference/http-api.md`.
//! The doc comments of request and response types are their descriptions there.

mod route;
mod routes;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

pub use route::Route;
pub use routes::Routes;

/// One role's OpenAPI document, under construction.
pub struct Document {
    role: &'static str,
    paths: Value,
    /// Two generators, because an `Option` field is optional in a request and present in a response.
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Document {
    pub fn new(role: &'static str) -> Document {
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        Document {
            role,
            paths: json!({}),
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    fn route(
        &mut self,
        method: &'static str,
        path: &'static str,
        id: &str,
        summary: &str,
    ) -> Route<'_> {
        self.paths[path][method] =
            json!({ "operationId": id, "summary": summary, "tags": [self.role] });
        Route { api: self, method, path }
    }

    /// The OpenAPI document.
    ///
    /// # Panics
    /// A type differs between requests and responses.
    pub fn finish(mut self, description: &str) -> Value {
        let mut schemas: Map<String, Value> = self.responses.take_definitions(true);
        for (name, schema) in self.requests.take_definitions(true) {
            let response = schemas.entry(&name).or_insert_with(|| schema.clone());
            assert!(*response == schema, "{name} differs between requests and responses");
        }
        let license = env!("CARGO_PKG_LICENSE");
        json!({
            "openapi": "3.1.0",
            "info": {
                "title": format!("plimsoll {}", self.role),
                "version": "1",
                "license": { "name": license, "identifier": license },
                "description": description,
            },
            "security": [{ "token": [] }],
            "paths": self.paths,
            "components": {
                "securitySchemes": { "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "The token in `[http]`. With `client_ca`, a client certificate is \
                                    required as well or instead.",
                }},
                "schemas": schemas,
            },
        })
    }
}
