// Classifies SQL by its text. What is not recognized counts as a write.
'use strict';

const START = /^(?:[\s(]|\/\*(?!M?!)(?:[^*]|\*(?!\/))*\*\/|--[^\n]*\n)*(\w*)/;
const READS = ['select', 'with', 'table', 'values'];
const NEUTRAL = ['begin', 'start', 'commit', 'rollback', 'savepoint', 'release', 'set', 'show', 'use', 'describe'];
const ROW_CHANGES = ['insert', 'update', 'delete', 'replace'];
const QUOTED = /'[^']*'|"[^"]*"|`[^`]*`|\/\*.*?(?:\*\/|$)|--[^\n]*/gs;
const CHANGES = /\b(insert|(?<!for )update|delete|merge|into)\b/i;
const SEVERAL = /;\s*(?!set\b)\S/i;
const LOCKS = /\b(update|share)\b/i;
const CATALOG = /\b(pg_(?!is_in_recovery)|information_schema\b|last_value\b)/i;
const CALL = /\b(\w+)\s*\(/g;
const SETTING = /^\s*(set\s+(?!\s|local\b|transaction\b|constraints\b)|reset\b)/i;
const SESSION_STATE = [
  SETTING,
  /^\s*(discard|listen|prepare|declare|load|call|do)\b/i,
  /\b(create|local|global|replace|into)\s+temp(orary)?\b|\bpg_temp\b|advisory_lock|\bset_\w+\s*\(/i,
];
/** Keywords, types and PostgreSQL functions that may stand before a parenthesis, and mean the same on a standby. */
const PORTABLE = new Set(
  `abs age all and any array array_agg array_length as avg between bool_and bool_or by case cast ceil char coalesce
  concat count date date_part date_trunc decimal dense_rank distinct else except exists extract filter floor from
  greatest group having ilike in inet_server_port intersect join json_agg json_build_object jsonb_agg
  jsonb_build_object lag lateral lead least left length like limit lower max min not now nullif numeric offset on or
  over pg_is_in_recovery plainto_tsquery position random rank replace right round row row_number row_to_json select
  statement_timestamp string_agg strpos substr substring sum then timezone to_char to_json to_jsonb to_tsquery
  to_tsvector trim ts_rank union unnest upper using values varchar websearch_to_tsquery when where`.split(/\s+/),
);

/** @param {string} sql */
const keyword = (sql) => START.exec(sql)?.[1].toLowerCase() ?? '';

/**
 * Without comments, and with one word for each string and quoted name.
 * @param {string} sql
 */
const code = (sql) => sql.replace(QUOTED, (quoted) => ('/-'.includes(quoted[0]) ? ' ' : ' _ '));

/** @param {string} sql */
const statements = (sql) => code(sql).split(';').filter((one) => one.trim());

/** @param {string} sql */
function mayWrite(sql) {
  if (![...READS, ...NEUTRAL].includes(keyword(sql))) return true;
  const text = code(sql);
  return SEVERAL.test(text) || CHANGES.test(text);
}

/**
 * Whether a router might send it to a replica.
 * @param {string} sql
 */
const takesHint = (sql) => [...READS, 'start', 'begin', ''].includes(keyword(sql));

/**
 * Whether a PostgreSQL standby gives the primary's answer.
 * @param {string} sql
 */
function suitsStandby(sql) {
  if (!READS.includes(keyword(sql)) || mayWrite(sql) || CATALOG.test(sql) || leavesSessionState(sql)) return false;
  const text = code(sql);
  return !LOCKS.test(text) && [...text.matchAll(CALL)].every(([, name]) => PORTABLE.has(name.toLowerCase()));
}

/**
 * Whether it may run again after a lost connection.
 * @param {string} sql
 */
const isRepeatable = (sql) =>
  suitsStandby(sql) || isSetting(sql) || (['begin', 'start'].includes(keyword(sql)) && !mayWrite(sql));

/**
 * Whether it only changes PostgreSQL session settings.
 * @param {string} sql
 */
const isSetting = (sql) => ['set', 'reset'].includes(keyword(sql)) && statements(sql).every((one) => SETTING.test(one));

/**
 * Whether later statements may depend on this PostgreSQL connection.
 * @param {string} sql
 */
function leavesSessionState(sql) {
  if (ROW_CHANGES.includes(keyword(sql))) return false;
  return statements(sql).some((one) => SESSION_STATE.some((pattern) => pattern.test(one)));
}

module.exports = { isRepeatable, isSetting, leavesSessionState, mayWrite, suitsStandby, takesHint };
