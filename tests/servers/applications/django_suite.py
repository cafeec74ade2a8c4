"""Runs Django's own database tests with and without the package. Arguments: the plimsoll binary, a ready file."""

import os
import pathlib
import re
import subprocess
import sys
import tempfile

from cluster import Cluster

MUST_PASS = ["transactions", "transaction_hooks", "select_for_update", "get_or_create"]
SUITES = [*MUST_PASS, "db_functions", "aggregation", "queries", "backends"]
DIFFERENT_ON_POSTGRESQL = {
    # A request that only reads opens no connection before its first statement.
    "test_signal",
    "test_health_checks_enabled",
    # The cursor class is a subclass of the configured one.
    "test_connect_custom_cursor_factory",
    "test_connect_server_side_binding",
}
RUNNER = """
import unittest
from django.db import connections
from django.test import SimpleTestCase
from django.test.runner import DiscoverRunner
from plimsoll.timestamp import CURRENT, Timestamp

class InRequest(unittest.TextTestResult):
    def startTest(self, test):
        CURRENT.set(Timestamp(method="GET"))
        super().startTest(test)

class FirstQuery(SimpleTestCase):
    databases = {"default"}

    def test_the_version_is_known_without_a_connection(self):
        unused = connections.create_connection("default")
        self.addCleanup(unused.close)
        self.assertEqual(unused.get_database_version(), connections["default"].get_database_version())

class Runner(DiscoverRunner):
    def get_resultclass(self):
        return InRequest

    def build_suite(self, labels, **options):
        return super().build_suite([*labels, "runner.FirstQuery"], **options)
"""


def results(backends, server):
    login = {key.upper(): server[key] for key in ("host", "port", "user", "password")}
    databases = {
        name: {"ENGINE": f"{backends}.{cluster.scheme}", "NAME": name, **login} for name in ("default", "other")
    }
    with tempfile.TemporaryDirectory() as directory:
        settings = f"DATABASES = {databases}\nSECRET_KEY = 'test'\nUSE_TZ = False\nTEST_RUNNER = 'runner.Runner'"
        pathlib.Path(directory, "own_settings.py").write_text(settings)
        pathlib.Path(directory, "runner.py").write_text(RUNNER)
        command = [sys.executable, pathlib.Path(sys.prefix, "django-source/tests/runtests.py"), *SUITES]
        command += ["--settings=own_settings", "--parallel=1", "--verbosity=2", "--noinput"]
        environment = os.environ | cluster.environment | {"PYTHONPATH": f"{directory}:{os.environ['PYTHONPATH']}"}
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
    ran = re.search(r"^Ran (\d+) tests", done.stderr, re.M)
    assert ran and int(ran[1]) > 1000, done.stderr
    # Some fail with Django's own backend too, such as those that need MySQL's time zone tables.
    failed = set(re.findall(r"^(?:FAIL|ERROR): (\w+) (\S+)", done.stderr, re.M))
    assert len(failed) < 30, done.stderr
    assert not any(place.strip("(").split(".")[0] in MUST_PASS for _, place in failed), done.stderr
    return int(ran[1]), set(re.findall(r"^.* \.\.\. skipped.*", done.stderr, re.M)), failed


cluster = Cluster(*sys.argv[1:3])
*expected, own_failures = results("django.db.backends", cluster.source)
*found, failures = results("plimsoll.django", (cluster.routers or [cluster.source])[0])
assert found == expected, (found[0], expected[0], found[1] ^ expected[1])
different = {name for name, _ in failures ^ own_failures}
assert different == (DIFFERENT_ON_POSTGRESQL if cluster.scheme == "postgresql" else set()), different
print(f"{found[0]} tests ran, and {len(different)} have other results")
