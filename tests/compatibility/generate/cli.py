#!/usr/bin/env python3
"""Prints command lines that a released binary accepts, taken from its help. See ../README.md.

usage: cli.py BINARY

Each subcommand has one line with only what it requires, followed by an indented line for each value of each flag.
"""

import re
import subprocess
import sys

SAMPLES = {
    "BOOL": ["true", "false"],
    "DB.TABLE": ["shop.orders"],
    "FILE:OFFSET": ["binlog.000001:4"],
    "GTID": ["0-1-7", "3e11fa47-71ca-11e1-9e33-c80aa9429562:7", "3e11fa47-71ca-11e1-9e33-c80aa9429562:tag:7"],
    "GTID|FILE:POS": ["0-1-7", "binlog.000001:4"],
    "HOST:PORT": ["127.0.0.1:7101"],
    "ID": ["0123456789abcdef0123456789abcdef"],
    "KEY=VALUE": ["a=1"],
    "NAME": ["s1"],
    "NAME=ADDRESS@PID": ["s1=127.0.0.2@1"],
    "NAME=VALUE": ["a=1"],
    "TABLES": ["shop.orders,log.*"],
    "TIME": ["2026-11-21T12:00:00Z", "1795262400"],
    "TIMESTAMP": ["7.1"],
    "TOKEN|earliest|latest": ["aYBlseQAAAAMAAAAAEtaHAn3hhcw", "earliest", "latest"],
    "URL": ["file:///archive"],
    "DATABASE.TABLE": ["shop.orders"],
    "DURATION": ["5s"],
    "HOST": ["db1.example"],
    "MEMBER": ["s1"],
    "NETWORK": ["10.0.0.0/24"],
    "POINT": ["2026-11-21T12:00:00Z", "0-1-7"],
    "SIZE": ["50MiB"],
    "X/X": ["0/16B3748"],
    "COLUMNS": ["shop.orders.note"],
    "FILE|HOST:PORT": ["orders.toml,127.0.0.1:7101"],
    "timestamp:TIME": ["timestamp:2026-11-21T12:00:00Z"],
    "DIRS": ["dir1 dir2"],
    "DIR": ["dir"],
    "FILE": ["file"],
}
# For flags whose placeholder says too little.
FLAG_SAMPLES = {"--schema-prefix": ["eu_"], "--max-clock-skew": ["2ms"]}
# Required in a way that the usage line does not show.
ALSO_REQUIRED = {"log fetch": "--archive file:///archive", "tail": "--from latest"}
POSITIONAL = {"completions": "bash", "protect": "on", "rotate": "secret"}
# Optional positional arguments.
OTHER_LINES = [
    "coordinator recover --config=file --lost=s1 --lost=s2",
    "coordinator move",
    "coordinator enable --all",
    "durability local",
    "durability quorum",
    "explain PLM101",
    "rotate token",
    "rotate password",
    "timestamp max-clock-skew 2ms",
    "timestamp max-clock-skew off",
]


def samples(name):
    return SAMPLES.get(name) or (name.split("|") if "|" in name else ["3"])


def ask(binary, line):
    return subprocess.run([binary, *line.split(), "--help"], capture_output=True, text=True, check=True).stdout


def flags(text):
    """Each flag with its sample values, as words of a command line."""
    found = {}
    for entry in re.split(r"(?m)^(?= +(?:-\w, )?--\w[\w-]*(?: <|\[|  |$))", text.split("Options:")[1])[1:]:
        flag, optional, name = re.match(r" +(?:-\w, )?(--[\w-]+)(\[=)? ?(?:<([^>]+)>)?", entry).groups()
        listed = re.search(r"\[possible values: ([^\]]+)\]", entry)
        values = listed[1].split(", ") if listed else re.findall(r"(?m)^ +- ([\w-]+)(?::|$)", entry)
        values = values or FLAG_SAMPLES.get(flag) or (samples(name) if name else [])
        values += [value for value in re.findall(r"\[default: ([^\]]+)\]", entry) if value not in values]
        found[flag] = [flag] * (bool(optional) or not name) + [f"{flag}={value}" for value in values]
    return found


def describe(binary, command):
    text = ask(binary, command)
    usage = re.search(rf"Usage: \S+ ?{command}(.*)", text)[1].replace("[-- <COMMAND>...]", "").replace(">...", ">")
    options = flags(text)
    if "<COMMAND>" not in usage:
        usage = re.sub(r"<(--[\w-]+(?: <[^>]+>)?)\|.*?>>", r"\1", usage)
        usage = re.sub(r"\[\S*\](\.\.\.)?", "", usage)
        usage = re.sub(r"(--[\w-]+) <[^>]+>", lambda flag: options[flag[1]][0], usage)
        usage = re.sub(r"<([^>]+)>", lambda name: POSITIONAL.get(command) or samples(name[1])[0], usage)
        print(" ".join(f"{command} {usage} {ALSO_REQUIRED.get(command, '')}".split()))
        for line in (line for flag, lines in options.items() if flag != "--help" for line in lines):
            ask(binary, f"{command} {line}")
            print(f"  {command} {line}")
    # The top level groups its subcommands under several headings.
    listed = re.search(r"Commands:\n(.*?)\n\n" if command else r"<COMMAND>\n(.*?)\nOptions:", text, re.S)
    for name in re.findall(r"(?m)^  (\w[\w-]*)", listed[1]) if listed else []:
        if name != "help":
            describe(binary, f"{command} {name}".strip())


if __name__ == "__main__":
    describe(sys.argv[1], "")
    for other in OTHER_LINES:
        ask(sys.argv[1], other)
        print(other)
