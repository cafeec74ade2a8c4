//! Finds the position in the output of mariadb-dump or mysqldump.
//!
//! The whole dump is read, because newer versions print the GTIDs at the end. A position counts only at the start
//! of a line, outside of strings, comments and stored programs.

use std::io::{self, BufRead, Read};

use super::{Found, invalid};

/// Longer lines are read in pieces, and no statement with a position may be longer.
const LINE_MAX: usize = 1 << 20;
/// Enough of a line to recognize it.
const HEAD: usize = 200;
const POSITION: [&str; 2] = ["CHANGE MASTER ", "CHANGE REPLICATION SOURCE "];
const GTIDS: [&str; 4] = [
    "SET GLOBAL GTID_SLAVE_POS",
    "SET @@GLOBAL.GTID_SLAVE_POS",
    "SET GLOBAL GTID_PURGED",
    "SET @@GLOBAL.GTID_PURGED",
];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Lexical {
    #[default]
    Code,
    Quoted(u8),
    /// After a backslash in a string.
    Escaped(u8),
    LineComment,
    BlockComment,
    /// Between `DELIMITER ;;` and `DELIMITER ;`. A program's `sql_mode` may have other quoting rules.
    Program,
}

impl Lexical {
    fn after(mut self, piece: &[u8]) -> Lexical {
        for (at, &byte) in piece.iter().enumerate() {
            self = match (self, byte) {
                (Lexical::Quoted(quote), b'\\') if quote != b'`' => Lexical::Escaped(quote),
                (Lexical::Quoted(quote), _) if quote == byte => Lexical::Code,
                (Lexical::Escaped(quote), _) => Lexical::Quoted(quote),
                (Lexical::Code, b'\'' | b'"' | b'`') => Lexical::Quoted(byte),
                (Lexical::Code, b'-' | b'#' | b'/') => match piece[at..] {
                    [b'#', ..] | [b'-', b'-', 0..=b' ', ..] => Lexical::LineComment,
                    [b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..] => self,
                    [b'/', b'*', ..] => Lexical::BlockComment,
                    _ => self,
                },
                (Lexical::LineComment, b'\n') => Lexical::Code,
                (Lexical::BlockComment, b'/') if piece[..at].ends_with(b"*") => Lexical::Code,
                _ => self,
            };
        }
        self
    }
}

#[derive(Default)]
struct Scanner {
    found: Found,
    lexical: Lexical,
    in_own_schema: bool,
    /// The last INSERT was into `plimsoll.checkpoint` or `plimsoll.intent`. Its rows may be on the next lines.
    in_state_rows: bool,
    /// MySQL 5.7's mysqldump reads the GTIDs after the data, when they may have advanced.
    gtids_are_late: bool,
}

pub(super) fn scan(mut input: impl BufRead) -> io::Result<Found> {
    let (mut scanner, mut piece, mut starts_line) = (Scanner::default(), Vec::new(), true);
    while read_piece(&mut input, &mut piece)? {
        if !(starts_line && scanner.line(&mut piece, &mut input)?) {
            scanner.lexical = scanner.lexical.after(&piece);
        }
        starts_line = piece.ends_with(b"\n");
        piece.clear();
    }
    let mut found = scanner.found;
    found.backup.gtids.take_if(|_| scanner.gtids_are_late && found.backup.position.is_some());
    Ok(found)
}

/// Appends up to the end of the line, or until `piece` is full. False if nothing was appended.
fn read_piece(input: &mut impl BufRead, piece: &mut Vec<u8>) -> io::Result<bool> {
    let room = LINE_MAX.saturating_sub(piece.len());
    Ok(input.by_ref().take(room as u64).read_until(b'\n', piece)? > 0)
}

impl Scanner {
    /// Examines the start of a line. Returns true if it has handled the line and its continuation lines.
    fn line(&mut self, piece: &mut Vec<u8>, input: &mut impl BufRead) -> io::Result<bool> {
        let head = String::from_utf8_lossy(&piece[..piece.len().min(HEAD)]).to_ascii_uppercase();
        let head = head.trim_end();
        // Row data in a multi-byte character set can confuse the tracking of strings.
        self.found.unfinished &= !head.starts_with("-- DUMP COMPLETED");
        match (self.lexical, head.strip_prefix("DELIMITER ")) {
            (Lexical::Code | Lexical::Program, Some(";")) => self.lexical = Lexical::Code,
            (Lexical::Code, Some(_)) => self.lexical = Lexical::Program,
            (Lexical::Code, None) => return self.code(head, piece, input),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn code(
        &mut self,
        head: &str,
        piece: &mut Vec<u8>,
        input: &mut impl BufRead,
    ) -> io::Result<bool> {
        let statement = uncommented(head);
        let starts = |words: &[&str]| words.iter().any(|words| statement.starts_with(words));
        let (is_position, is_gtids) = (starts(&POSITION), starts(&GTIDS));
        if !is_position && !is_gtids {
            self.note(&head.replace(['`', '"'], ""));
            if self.in_state_rows {
                self.state_row(&String::from_utf8_lossy(piece));
            }
            return Ok(false);
        }
        // Only a list continues on the next line, so prose in a comment takes no other line along.
        while piece.trim_ascii_end().ends_with(b",") && read_piece(input, piece)? {}
        if piece.len() >= LINE_MAX {
            return Err(invalid("the statement with its position is longer than 1 MiB"));
        }
        let text = String::from_utf8_lossy(piece).replace("\n--", "\n");
        if is_gtids {
            // The last string: MySQL 8 puts /*!80000 '+'*/ before it.
            let mut parts = text.rsplit('\'').skip(1);
            let set = parts.next().filter(|_| parts.next().is_some());
            let set = set.ok_or_else(|| invalid("its GTID set is cut off"))?;
            self.found.gtids(set.trim_start_matches('+'))?;
        } else if let Some(file) = option(&text, "_LOG_FILE") {
            let offset = option(&text, "_LOG_POS");
            let offset = offset.ok_or_else(|| invalid("its binlog position is cut off"))?;
            self.found.position(file, offset)?;
        }
        Ok(true)
    }

    /// No value before those that are read here can contain a comma or a parenthesis.
    fn state_row(&mut self, line: &str) {
        for row in line.split('(') {
            let values: Vec<&str> =
                row.split(',').take(6).map(|it| it.trim_matches('\'')).collect();
            match values[..] {
                ["1", "replica", cluster, _, _, lsn] => {
                    let lsn = lsn.parse().ok().and_then(wal::Lsn::new);
                    self.found.replica_checkpoint = lsn.map(|lsn| (cluster.to_owned(), lsn));
                }
                ["0", _, "logged", ..] => self.found.mid_batch = true,
                _ => {}
            }
        }
    }

    /// `head` is in upper case and without quotes.
    fn note(&mut self, head: &str) {
        if let Some(database) = head.strip_prefix("USE ") {
            self.in_own_schema = database == "PLIMSOLL;";
        } else if head.starts_with("-- HOST: ") {
            self.in_own_schema = head.ends_with("DATABASE: PLIMSOLL");
        } else if head.starts_with("INSERT ") || head.starts_with("REPLACE ") {
            let table = head.split(' ').skip_while(|word| *word != "INTO").nth(1);
            self.found.backup.has_checkpoint |= self.in_own_schema && table == Some("CHECKPOINT");
            self.in_state_rows =
                self.in_own_schema && matches!(table, Some("CHECKPOINT" | "INTENT"));
        }
        self.found.unfinished |=
            head.starts_with("-- MYSQL DUMP ") || head.starts_with("-- MARIADB DUMP ");
        self.gtids_are_late |= head.starts_with("-- GTID STATE AT THE END");
    }
}

/// Without a leading `-- `, `/* `, `/*!80000 ` or `/*M!100001 `.
fn uncommented(line: &str) -> &str {
    let versioned = |it: char| it == 'M' || it == '!' || it.is_ascii_digit();
    let block = line.strip_prefix("/*").map(|rest| rest.trim_start_matches(versioned));
    block.or_else(|| line.strip_prefix("--")).unwrap_or(line).trim_start()
}

/// The value of `MASTER<name>` or `SOURCE<name>`, if a comma or semicolon follows it.
fn option<'a>(statement: &'a str, name: &str) -> Option<&'a str> {
    let upper = statement.to_ascii_uppercase();
    let names = ["MASTER", "SOURCE"].map(|role| format!("{role}{name}"));
    let end = names.iter().find_map(|name| Some(upper.find(name)? + name.len()))?;
    let rest = statement[end..].trim_start().strip_prefix('=')?;
    let (value, _) = rest.split_once([',', ';'])?;
    Some(value.trim_end_matches("*/").trim().trim_matches('\''))
}
