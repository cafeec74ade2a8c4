"""Classifies SQL by its text. What is not recognized counts as a write."""

import re

_START = re.compile(r"(?:[\s(]|/\*(?!M?!)(?:[^*]|\*(?!/))*\*/|--[^\n]*\n)*(\w*)")
_READS = {"select", "with", "table", "values"}
_NEUTRAL = {"begin", "start", "commit", "rollback", "savepoint", "release", "set", "show", "use", "describe"}
_ROW_CHANGES = {"insert", "update", "delete", "replace"}
_QUOTED = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`|/\*.*?(?:\*/|$)|--[^\n]*""", re.S)
_CHANGES = re.compile(r"\b(insert|(?<!for )update|delete|merge|into)\b", re.I)
_SEVERAL = re.compile(r";\s*(?!set\b)\S", re.I)
_NEEDS_SOURCE = re.compile(r"\b(update|share|last_insert_id)\b|_lock\s*\(|:=", re.I)
_CATALOG = re.compile(r"\b(pg_(?!is_in_recovery)|information_schema\b|last_value\b)", re.I)
_TRANSACTION_TIME = re.compile(r"\b(now\b|current_time|localtime)", re.I)
_CALL = re.compile(r"\b(\w+)\s*\(")
_SESSION_STATE = re.compile(
    r"(^|;)\s*(set\s+(?!\s|local\b|transaction\b|constraints\b)|(reset|discard|listen|prepare|declare|load|call|do)\b)"
    r"|\b(create|local|global|replace|into)\s+temp(orary)?\b|\bpg_temp\b|advisory_lock|\bset_\w+\s*\(",
    re.I,
)
# Keywords, types and PostgreSQL functions that may stand before a parenthesis, and mean the same on a standby.
_PORTABLE = set(
    """abs age all and any array array_agg array_length as avg between bool_and bool_or by case cast ceil char coalesce
    concat count date date_part date_trunc decimal dense_rank distinct else except exists extract filter floor from
    greatest group having ilike in inet_server_port intersect join json_agg json_build_object jsonb_agg
    jsonb_build_object lag lateral lead least left length like limit lower max min not now nullif numeric offset on or
    over pg_is_in_recovery plainto_tsquery position random rank replace right round row row_number row_to_json select
    statement_timestamp string_agg strpos substr substring sum then timezone to_char to_json to_jsonb to_tsquery
    to_tsvector trim ts_rank union unnest upper using values varchar websearch_to_tsquery when where""".split()
)


def _text(sql: object) -> str:
    return sql.decode("latin-1") if isinstance(sql, (bytes, bytearray)) else sql if isinstance(sql, str) else ""


def _keyword(sql: object) -> str:
    match = _START.match(_text(sql))
    return match[1].lower() if match else ""


def _code(sql: object) -> str:
    """Without comments, and with one word for each string and quoted name."""
    return _QUOTED.sub(lambda match: " " if match[0][0] in "/-" else " _ ", _text(sql))


def may_write(sql: object) -> bool:
    keyword = _keyword(sql)
    if keyword not in _READS and keyword not in _NEUTRAL:
        return True
    code = _code(sql)
    return bool(_SEVERAL.search(code) or _CHANGES.search(code))


def takes_hint(sql: object) -> bool:
    """Whether a router might send it to a replica."""
    keyword = _keyword(sql)
    return keyword in _READS or keyword in ("start", "begin", "")


def is_plain_read(sql: object) -> bool:
    return _keyword(sql) in _READS and not may_write(sql) and not _NEEDS_SOURCE.search(_code(sql))


def inspects_server(sql: object) -> bool:
    return _keyword(sql) in ("show", "describe") and not may_write(sql)


def reads_transaction_time(sql: object) -> bool:
    return bool(_TRANSACTION_TIME.search(_code(sql)))


def suits_standby(sql: object) -> bool:
    """Whether a PostgreSQL standby gives the primary's answer."""
    if not is_plain_read(sql) or _CATALOG.search(_text(sql)) or leaves_session_state(sql):
        return False
    return all(name.lower() in _PORTABLE for name in _CALL.findall(_code(sql)))


def leaves_session_state(sql: object) -> bool:
    """Whether later statements may depend on this PostgreSQL connection."""
    return _keyword(sql) not in _ROW_CHANGES and bool(_SESSION_STATE.search(_code(sql)))
