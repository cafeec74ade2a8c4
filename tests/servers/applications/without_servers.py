"""The Python and Node packages agree, on known inputs and on seeded random ones."""

import asyncio
import base64
import json
import random
import re
import subprocess
from pathlib import Path

import plimsoll
from plimsoll import _statements
from plimsoll._tokens import Tokens
from plimsoll.timestamp import UNKNOWN

TOKEN = "aYBlseQAAAAMAAAAAEtaHAn3hhcw"
# Whether it may write, suits a standby, and leaves session state.
STATEMENTS = {
    "/* insert */ (SELECT count(*) FROM t WHERE \"update\" = 'a; delete');": [False, True, False],
    "WITH a AS (SELECT 1) SELECT * FROM a": [False, True, False],
    "WITH a AS (DELETE FROM t RETURNING id) SELECT * FROM a": [True, False, False],
    "SELECT 1; TRUNCATE t": [True, False, False],
    "SELECT * FROM t FOR UPDATE": [False, False, False],
    "SELECT nextval('s')": [False, False, False],
    'SELECT "count"(1)': [False, False, False],
    'SELECT * FROM "pg_stat_activity"': [False, False, False],
    "SELECT pg_advisory_lock(1)": [False, False, True],
    "SELECT set_config('a.b', '1', false)": [False, False, True],
    "CREATE TEMP TABLE t ()": [True, False, True],
    "SET search_path = a": [False, False, True],
    "SET  LOCAL search_path = a": [False, False, False],
    "UPDATE t SET temp = 1": [True, False, False],
    "/*! DELETE FROM t WHERE id IN */ (SELECT 1)": [True, False, False],
}
OPTIONS = plimsoll.Options(cookie_name="ts", cookie_domain="example.com", cookie_attributes="Path=/; Secure")
COOKIE = "; Path=/; Secure; Domain=example.com"
RECENT = f"ts_recent=1{COOKIE}; Max-Age=5"
# From the method, header and cookies to the reads' token, the response's header and its cookies.
REQUESTS = {
    ("GET", "", f"plimsoll_timestamp={TOKEN}"): ["", ""],
    ("GET", "", f"a=b; ts={TOKEN}"): [TOKEN, TOKEN],
    ("GET", TOKEN, "ts_recent=1"): [UNKNOWN, TOKEN],
    ("POST", TOKEN, ""): [UNKNOWN, UNKNOWN, RECENT],
    ("POST", "", ""): [UNKNOWN, UNKNOWN, f"ts=none{COOKIE}", RECENT],
    ("GET", "", "ts=none"): [UNKNOWN, ""],
}
NODE = """
const { mayWrite, suitsStandby, leavesSessionState } = require('./clients/node/statements');
const plimsoll = require('./clients/node');
const handle = plimsoll.middleware({ cookieName: 'ts', cookieDomain: 'example.com', cookieAttributes: 'Path=/; Secure' });
function respond([method, header, cookie]) {
  const request = { method, headers: { 'plimsoll-timestamp': header, cookie } };
  const [response, seen] = [new (require('node:http').ServerResponse)(request), []];
  handle(request, response, () => seen.push(plimsoll.current().token));
  const headers = response.writeHead(200).getHeaders();
  return [seen, headers['plimsoll-timestamp'] ?? '', headers['set-cookie'] ?? []].flat();
}
const [statements, requests] = JSON.parse(require('node:fs').readFileSync(0));
const classes = statements.map((sql) => [mayWrite(sql), suitsStandby(sql), leavesSessionState(sql)]);
console.log(JSON.stringify([...classes, ...requests.map(respond)]));
"""


def classify(sql):
    return [_statements.may_write(sql), _statements.suits_standby(sql), _statements.leaves_session_state(sql)]


async def respond(method, header, cookies, kind="http"):
    seen = []

    async def application(scope, receive, send):
        seen.append(plimsoll.current().token)
        await send({"type": "http.response.start", "headers": []})

    async def send(message):
        seen.append(dict(message["headers"]).get(b"plimsoll-timestamp", b"").decode())
        seen.extend(sorted(value.decode() for name, value in message["headers"] if name == b"set-cookie"))

    headers = [(b"plimsoll-timestamp", header.encode()), (b"cookie", cookies.encode())]
    await plimsoll.ASGIMiddleware(application, OPTIONS)(
        {"type": kind, "method": method, "headers": headers}, None, send
    )
    return seen


def mixture(parts):
    return "".join(random.choices(parts, k=random.randrange(8)))


random.seed(38)
words = [*re.findall(r"\w+ ?|\S", " ".join(STATEMENTS)), "/*", "*/", "--", "\n"]
statements = [*STATEMENTS, *(random.choice(["", "SELECT "]) + mixture(words) for _ in range(5000))]
# A regular expression that backtracks would not finish these.
statements += [start + part * 100_000 for start in ("", "SELECT ") for part in ("/* ", " ", "a", "; ", "(", "'")]
texts = [TOKEN, UNKNOWN, ",", " ", "*/", "é", "\r\n"]
requests = [*REQUESTS, *(("GET", mixture(texts), "") for _ in range(500))]

python = [*map(classify, statements), *(asyncio.run(respond(*request)) for request in requests)]
node = json.loads(subprocess.check_output(["node", "-e", NODE], input=json.dumps([statements, requests]).encode()))
known = STATEMENTS | REQUESTS
for given, one, other in zip([*statements, *requests], python, node, strict=True):
    assert one == other == known.get(given, one), (given[:200], one, other)
assert {result[0] for result in python[len(statements) :]} == {"", TOKEN, UNKNOWN}
assert asyncio.run(respond("GET", TOKEN, "", "websocket"))[0] == UNKNOWN


NODE_LISTS = """
const { Tokens } = require('./clients/node/tokens');
const run = (steps, tokens = new Tokens()) => {
  for (const step of steps) step.includes('>') ? tokens.replace(...step.split('>')) : tokens.add(step);
  return String(tokens);
};
console.log(JSON.stringify(JSON.parse(require('node:fs').readFileSync(0)).map((steps) => run(steps))));
"""


def expand(text):
    def token(name):
        fields = name[1].encode() * 8 + bytes(7) + name[2].encode() + bytes(4)
        return "a" + base64.urlsafe_b64encode(fields).decode().rstrip("=")

    return re.sub(r"([A-Z])(\d)", token, text).replace("?", UNKNOWN)


def combine(steps):
    tokens = Tokens()
    for step in steps:
        tokens.replace(*step.split(">")) if ">" in step else tokens.add(step)
    return str(tokens)


def random_step():
    names = [random.choice("ABCDEFGHIJ") + str(random.randrange(10)) for _ in range(random.randrange(1, 9))]
    return random.choice(["b." + ".".join(names), "c." + ".".join(names), ",".join(names), f"?>{names[0]}", "?"])


lines = Path(__file__).with_name("token_lists.txt").read_text().splitlines()
expected = dict(expand(line).split(" = ") for line in lines if not line.startswith("#"))
cases = [*expected, *(expand(" ".join(random_step() for _ in range(3))) for _ in range(2000))]
steps = json.dumps([case.split(" ") for case in cases]).encode()
for case, other in zip(
    cases, json.loads(subprocess.check_output(["node", "-e", NODE_LISTS], input=steps)), strict=True
):
    assert combine(case.split(" ")) == other == expected.get(case, other), (case, other)
