//! Which words before a bracket are harmless. Sorted, in capitals.
//!
//! A test asks a server of each flavor whether it has them built in: a name that it has not could be a
//! stored function's.

use plimsoll_mysql::server::Flavor;

use super::Trace;

/// Built into both flavors. They do not write, and do not depend on the server or the connection.
#[rustfmt::skip]
const BOTH: &[&str] = &[
    "ABS", "ACOS", "ADDDATE", "ADDTIME", "AES_DECRYPT", "AES_ENCRYPT", "ASCII", "ASIN", "ATAN",
    "ATAN2", "AVG", "BIN", "BIT_AND", "BIT_COUNT", "BIT_LENGTH", "BIT_OR", "BIT_XOR", "CAST",
    "CEIL", "CEILING", "CHAR", "CHARACTER_LENGTH", "CHARSET", "CHAR_LENGTH", "COALESCE",
    "COERCIBILITY", "COLLATION", "COMPRESS", "CONCAT", "CONCAT_WS", "CONV", "CONVERT",
    "CONVERT_TZ", "COS", "COT", "COUNT", "CRC32", "CUME_DIST", "CURDATE", "CURRENT_DATE",
    "CURRENT_TIME", "CURRENT_TIMESTAMP", "CURTIME", "DATABASE", "DATE", "DATEDIFF", "DATE_ADD",
    "DATE_FORMAT", "DATE_SUB", "DAY", "DAYNAME", "DAYOFMONTH", "DAYOFWEEK", "DAYOFYEAR",
    "DEGREES", "DENSE_RANK", "ELT", "EXP", "EXPORT_SET", "EXTRACT", "EXTRACTVALUE",
    "FIELD", "FIND_IN_SET", "FIRST_VALUE", "FLOOR", "FORMAT", "FROM_BASE64", "FROM_DAYS",
    "FROM_UNIXTIME", "GET_FORMAT", "GREATEST", "GROUP_CONCAT", "HEX", "HOUR", "IF", "IFNULL",
    "INET6_ATON", "INET6_NTOA", "INET_ATON", "INET_NTOA", "INSERT", "INSTR", "ISNULL", "IS_IPV4",
    "IS_IPV4_COMPAT", "IS_IPV4_MAPPED", "IS_IPV6", "JSON_ARRAY", "JSON_ARRAYAGG",
    "JSON_ARRAY_APPEND", "JSON_ARRAY_INSERT", "JSON_CONTAINS", "JSON_CONTAINS_PATH", "JSON_DEPTH",
    "JSON_EXTRACT", "JSON_INSERT", "JSON_KEYS", "JSON_LENGTH", "JSON_MERGE_PATCH",
    "JSON_MERGE_PRESERVE", "JSON_OBJECT", "JSON_OBJECTAGG", "JSON_OVERLAPS", "JSON_QUOTE",
    "JSON_REMOVE", "JSON_REPLACE", "JSON_SEARCH", "JSON_SET", "JSON_TYPE", "JSON_UNQUOTE",
    "JSON_VALID", "JSON_VALUE", "LAG", "LAST_DAY", "LAST_VALUE", "LCASE", "LEAD", "LEAST", "LEFT",
    "LENGTH", "LN", "LOCALTIME", "LOCALTIMESTAMP", "LOCATE", "LOG", "LOG10", "LOG2", "LOWER",
    "LPAD", "LTRIM", "MAKEDATE", "MAKETIME", "MAKE_SET", "MAX", "MBRCONTAINS", "MBRDISJOINT",
    "MBRINTERSECTS", "MBROVERLAPS", "MBRTOUCHES", "MBRWITHIN", "MICROSECOND", "MID", "MIN",
    "MINUTE", "MOD", "MONTH", "MONTHNAME", "NOW", "NTH_VALUE", "NTILE", "NULLIF", "OCT",
    "OCTET_LENGTH", "ORD", "PERCENT_RANK", "PERIOD_ADD", "PERIOD_DIFF", "PI", "POSITION", "POW",
    "POWER", "QUARTER", "QUOTE", "RADIANS", "RAND", "RANK", "REGEXP_INSTR", "REGEXP_REPLACE",
    "REGEXP_SUBSTR", "REPEAT", "REPLACE", "REVERSE", "RIGHT", "ROUND", "ROW_NUMBER", "RPAD",
    "RTRIM", "SCHEMA", "SECOND", "SEC_TO_TIME", "SHA2", "SIGN", "SIN", "SLEEP", "SOUNDEX",
    "SPACE", "SQRT", "STD", "STDDEV", "STDDEV_POP", "STDDEV_SAMP", "STRCMP", "STR_TO_DATE",
    "ST_AREA", "ST_ASBINARY", "ST_ASGEOJSON", "ST_ASTEXT", "ST_ASWKB", "ST_ASWKT", "ST_BUFFER",
    "ST_CENTROID", "ST_CONTAINS", "ST_CONVEXHULL", "ST_CROSSES", "ST_DIFFERENCE", "ST_DIMENSION",
    "ST_DISJOINT", "ST_DISTANCE", "ST_DISTANCE_SPHERE", "ST_ENDPOINT", "ST_ENVELOPE", "ST_EQUALS",
    "ST_EXTERIORRING", "ST_GEOMETRYN", "ST_GEOMETRYTYPE", "ST_GEOMFROMGEOJSON", "ST_GEOMFROMTEXT",
    "ST_GEOMFROMWKB", "ST_INTERIORRINGN", "ST_INTERSECTION", "ST_INTERSECTS", "ST_ISCLOSED",
    "ST_ISEMPTY", "ST_ISSIMPLE", "ST_LENGTH", "ST_LINEFROMTEXT", "ST_NUMGEOMETRIES",
    "ST_NUMINTERIORRINGS", "ST_NUMPOINTS", "ST_OVERLAPS", "ST_POINTFROMTEXT", "ST_POINTN",
    "ST_POLYFROMTEXT", "ST_SRID", "ST_STARTPOINT", "ST_SYMDIFFERENCE", "ST_TOUCHES", "ST_UNION",
    "ST_WITHIN", "ST_X", "ST_Y", "SUBDATE", "SUBSTR", "SUBSTRING", "SUBSTRING_INDEX", "SUBTIME",
    "SUM", "SYSDATE", "TAN", "TIME", "TIMEDIFF", "TIMESTAMP", "TIMESTAMPADD", "TIMESTAMPDIFF",
    "TIME_FORMAT", "TIME_TO_SEC", "TO_BASE64", "TO_DAYS", "TO_SECONDS", "TRIM", "TRUNCATE",
    "UCASE", "UNCOMPRESS", "UNCOMPRESSED_LENGTH", "UNHEX", "UNIX_TIMESTAMP", "UPDATEXML", "UPPER",
    "UTC_DATE", "UTC_TIME", "UTC_TIMESTAMP", "UUID", "VARIANCE", "VAR_POP", "VAR_SAMP", "WEEK",
    "WEEKDAY", "WEEKOFYEAR", "WEIGHT_STRING", "YEAR", "YEARWEEK",
];

/// The same, in MySQL alone. MariaDB takes the shapes with another number of values for stored functions.
#[rustfmt::skip]
const MYSQL: &[&str] = &[
    "ANY_VALUE", "BIN_TO_UUID", "FORMAT_BYTES", "FROM_VECTOR", "GEOMETRYCOLLECTION", "GROUPING",
    "IS_UUID", "JSON_PRETTY", "JSON_SCHEMA_VALID", "JSON_SCHEMA_VALIDATION_REPORT",
    "JSON_STORAGE_SIZE", "JSON_TABLE", "LINESTRING", "MBRCOVEREDBY", "MBRCOVERS", "MBREQUALS",
    "MULTILINESTRING", "MULTIPOINT", "MULTIPOLYGON", "POINT", "POLYGON", "REGEXP_LIKE",
    "STRING_TO_VECTOR", "ST_GEOHASH", "ST_ISVALID", "ST_LATFROMGEOHASH", "ST_LATITUDE",
    "ST_LONGFROMGEOHASH", "ST_LONGITUDE", "ST_MAKEENVELOPE", "ST_POINTFROMGEOHASH", "ST_SIMPLIFY",
    "ST_SWAPXY", "ST_TRANSFORM", "ST_VALIDATE", "TO_VECTOR", "UUID_TO_BIN", "VECTOR_DIM",
    "VECTOR_TO_STRING",
];

/// The same, in MariaDB alone. MySQL 9.7 has lost the digests.
#[rustfmt::skip]
const MARIADB: &[&str] = &[
    "ADD_MONTHS", "CHR", "COLUMN_CHECK", "COLUMN_CREATE", "COLUMN_EXISTS", "COLUMN_GET",
    "COLUMN_JSON", "COLUMN_LIST", "CRC32C", "JSON_COMPACT", "JSON_DETAILED", "JSON_EQUALS",
    "JSON_EXISTS", "JSON_LOOSE", "JSON_MERGE", "JSON_NORMALIZE", "JSON_QUERY", "LENGTHB", "MD5",
    "MEDIAN", "NATURAL_SORT_KEY", "NVL", "NVL2", "PERCENTILE_CONT", "PERCENTILE_DISC", "SFORMAT",
    "SHA", "SHA1", "TO_CHAR", "VALUE",
];

/// Keywords that are not functions, although a bracket may follow them.
#[rustfmt::skip]
const GRAMMAR: &[&str] = &[
    "AGAINST", "ALL", "AND", "ANY", "ARRAY", "AS", "BETWEEN", "BIGINT", "BINARY", "BIT", "BLOB",
    "BY", "CASE", "COLUMNS", "DATETIME", "DEC", "DECIMAL", "DISTINCT", "DISTINCTROW", "DIV",
    "DOUBLE", "ELSE", "EXCEPT", "EXISTS", "FLOAT", "FOR", "FROM", "GROUP", "HAVING", "IN",
    "INDEX", "INT", "INTEGER", "INTERSECT", "INTERVAL", "JOIN", "KEY", "LATERAL", "LIKE", "LIMIT",
    "MATCH", "MEDIUMINT", "NCHAR", "NOT", "NUMERIC", "NVARCHAR", "OF", "OFFSET", "ON", "OR",
    "OVER", "PARTITION", "REAL", "REGEXP", "RETURNING", "RLIKE", "ROLLUP", "ROW", "SELECT",
    "SMALLINT", "SOME", "STRAIGHT_JOIN", "TEXT", "THEN", "TINYINT", "UNION", "USING", "VALUES",
    "VARBINARY", "VARCHAR", "WHEN", "WHERE", "XOR",
];

/// Functions that only the session's connection to the source can answer, and what they leave in it.
const AT_SOURCE: [(&str, Trace); 25] = [
    ("BENCHMARK", Trace::None),
    ("CONNECTION_ID", Trace::None),
    ("CURRENT_ROLE", Trace::None),
    ("CURRENT_USER", Trace::None),
    // A column's default can call any of the others.
    ("DEFAULT", Trace::None),
    ("GET_LOCK", Trace::Connection),
    ("IS_FREE_LOCK", Trace::None),
    ("IS_USED_LOCK", Trace::None),
    ("LASTVAL", Trace::None),
    ("LAST_INSERT_ID", Trace::Connection),
    ("LOAD_FILE", Trace::None),
    ("MASTER_GTID_WAIT", Trace::None),
    ("MASTER_POS_WAIT", Trace::None),
    ("NEXTVAL", Trace::Connection),
    ("RELEASE_ALL_LOCKS", Trace::None),
    ("RELEASE_LOCK", Trace::None),
    ("SESSION_USER", Trace::None),
    ("SETVAL", Trace::Connection),
    ("SOURCE_POS_WAIT", Trace::None),
    ("SYSTEM_USER", Trace::None),
    ("USER", Trace::None),
    ("UUID_SHORT", Trace::None),
    ("VERSION", Trace::None),
    ("WAIT_FOR_EXECUTED_GTID_SET", Trace::None),
    ("WSREP_LAST_SEEN_GTID", Trace::None),
];

/// What a word followed by a bracket is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// Can run on any server.
    Harmless,
    /// No call at all.
    Grammar,
    /// About the statement before: FOUND_ROWS(), ROW_COUNT().
    OfLast,
    /// Needs the source, and leaves this state there.
    AtSource(Trace),
    /// Perhaps a stored function.
    Unknown,
}

/// Judges a word that a bracket follows.
pub fn call(word: &[u8], flavor: Flavor) -> Call {
    let own = match flavor {
        Flavor::Mysql => MYSQL,
        Flavor::Mariadb => MARIADB,
    };
    let is_in = |list: &[&str]| position(list, word, |name| name).is_some();
    if is_in(GRAMMAR) {
        return Call::Grammar;
    }
    if is_in(BOTH) || is_in(own) {
        return Call::Harmless;
    }
    if word.eq_ignore_ascii_case(b"FOUND_ROWS") || word.eq_ignore_ascii_case(b"ROW_COUNT") {
        return Call::OfLast;
    }
    let known = position(&AT_SOURCE, word, |(name, _)| name);
    known.map_or(Call::Unknown, |at| Call::AtSource(AT_SOURCE[at].1))
}

fn position<T>(list: &[T], word: &[u8], name: impl Fn(&T) -> &str) -> Option<usize> {
    let capitals = || word.iter().map(u8::to_ascii_uppercase);
    list.binary_search_by(|entry| name(entry).bytes().cmp(capitals())).ok()
}

/// Every function that is taken for harmless in a flavor.
pub fn harmless(flavor: Flavor) -> impl Iterator<Item = &'static str> {
    let own = match flavor {
        Flavor::Mysql => MYSQL,
        Flavor::Mariadb => MARIADB,
    };
    BOTH.iter().chain(own).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_are_sorted() {
        for list in [BOTH, MYSQL, MARIADB, GRAMMAR] {
            assert!(list.is_sorted_by(|one, next| one < next), "{list:?}");
        }
        assert!(AT_SOURCE.is_sorted_by(|(one, _), (next, _)| one < next));
    }

    #[test]
    fn a_call_is_found_however_it_is_written() {
        assert_eq!(call(b"Coalesce", Flavor::Mysql), Call::Harmless);
        assert_eq!(call(b"md5", Flavor::Mariadb), Call::Harmless);
        assert_eq!(call(b"md5", Flavor::Mysql), Call::Unknown);
        assert_eq!(call(b"found_rows", Flavor::Mysql), Call::OfLast);
        assert_eq!(call(b"get_lock", Flavor::Mysql), Call::AtSource(Trace::Connection));
        assert_eq!(call(b"charge_customer", Flavor::Mysql), Call::Unknown);
        assert_eq!(call(b"", Flavor::Mysql), Call::Unknown);
    }
}
