#!/usr/bin/env python3
"""Checks that a released binary accepts the configuration files, and that they use all its keys. See ../README.md.

usage: config.py BINARY CONFIG_DIR [CONFIG_DIR_OF_AN_EARLIER_RELEASE ...]
"""

import json
import subprocess
import sys
import tomllib
from pathlib import Path

ENVIRONMENT = {name: "from-the-environment" for name in ["CLUSTER_SECRET", "HTTP_TOKEN", "PASSWORD"]}


def offered(schema, node, path=""):
    if "$ref" in node:
        yield from offered(schema, schema["$defs"][node["$ref"].split("/")[-1]], path)
    for inner in node.get("anyOf", []) + ([node["items"]] if "items" in node else []):
        yield from offered(schema, inner, path)
    for key, inner in node.get("properties", {}).items():
        yield f"{path}.{key}"
        yield from offered(schema, inner, f"{path}.{key}")


def used(value, path=""):
    for item in value if isinstance(value, list) else []:
        yield from used(item, path)
    for key, inner in value.items() if isinstance(value, dict) else []:
        yield f"{path}.{key}"
        yield from used(inner, f"{path}.{key}")


def main(binary, directory, *earlier):
    schema = json.loads(subprocess.check_output([binary, "config", "schema"]))
    missing = set(offered(schema, schema))
    (Path(directory) / "example.toml").write_bytes(subprocess.check_output([binary, "config", "example"]))
    for file in (file for each in [directory, *earlier] for file in Path(each).glob("*.toml")):
        subprocess.run([binary, "config", "check", file], env=ENVIRONMENT, check=True)
        missing -= set(used(tomllib.loads(file.read_text())))
    assert not missing, f"no file uses {sorted(missing)}"


if __name__ == "__main__":
    main(*sys.argv[1:])
