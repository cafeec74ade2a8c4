"""Validates response bodies against OpenAPI schemas. Reads a JSON file of cases; see openapi.rs."""

import json
import sys

import jsonschema_rs


def fields(schema, value, components):
    """The schemas of an object's fields, or of an array's items, over all alternatives."""
    found = {}
    if not isinstance(schema, dict):
        return found
    parts = [part for key in ("allOf", "anyOf", "oneOf") for part in schema.get(key, [])]
    if "$ref" in schema:
        parts.append(components["schemas"][schema["$ref"].rsplit("/", 1)[1]])
    for part in parts:
        for key, schemas in fields(part, value, components).items():
            found.setdefault(key, []).extend(schemas)
    for key in value if isinstance(value, dict) else range(len(value)):
        others = schema.get("items" if isinstance(value, list) else "additionalProperties")
        described = schema.get("properties", {}).get(key, others)
        if described:
            found.setdefault(key, []).append(described)
    return found


def undescribed(schema, value, components):
    """The fields that no schema names. The schemas allow them, since later versions may add some."""
    if not isinstance(value, (dict, list)):
        return
    known = fields(schema, value, components)
    for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
        if key in known:
            yield from undescribed({"anyOf": known[key]}, inner, components)
        else:
            yield f"the field {key} is not described"


def main():
    with open(sys.argv[1], encoding="utf-8") as file:
        cases = json.load(file)
    problems = []
    for case in cases:
        schema, body, components = case["schema"], case["body"], case["components"]
        validator = jsonschema_rs.Draft202012Validator({**schema, "components": components})
        found = [f"{error.instance_path}: {error.message}" for error in validator.iter_errors(body)]
        found += undescribed(schema, body, components)
        problems += [f"{case['request']}: {problem}" for problem in found]
    sys.exit("\n".join(problems) or 0)


main()
