//! Turns a seed into steps for the source. It never looks at a server, so a seed always gives the same steps.

use encoding_rs::{BIG5, EUC_JP, GBK, SHIFT_JIS, UTF_8, WINDOWS_1251, WINDOWS_1252};

use super::grammar::{Expansion, Flags, Grammar};
use crate::support::random::Choices;
use crate::support::{Context, Flavor, Result, bail, ensure};

/// Client sessions at the source. One runs at a time.
pub const SESSIONS: usize = 4;

/// What one session does next.
pub struct Step {
    pub session: usize,
    /// The session's `binlog_format`.
    pub format: String,
    pub action: Action,
}

pub enum Action {
    /// Disconnects, and logs in as this user.
    Connect(String),
    /// Runs on every server, without binary logging.
    Everywhere(String),
    /// Sets the content of the file that LOAD DATA reads.
    File(Vec<u8>),
    /// `bytes` is `text` in the session's character set.
    Statement { text: String, bytes: Vec<u8>, expect: Expect },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    /// Counted, as accepted if it succeeds.
    Success,
    /// Counted, as accepted if it fails while it executes.
    Failure,
    /// Prepares other statements. Not counted, and may fail.
    Anything,
    /// Not counted, and the test fails if it does.
    Required,
}

pub struct Generator<'a> {
    grammar: &'a Grammar,
    random: Choices,
    sessions: Vec<Flags>,
    session: usize,
    /// The kinds to come. They are dealt like cards, so that a short run has all of them.
    deck: Vec<&'a str>,
}

/// The flags of a new session.
pub fn initial_flags(flavor: Flavor) -> Flags {
    let flags = [("flavor", &*flavor.to_string()), ("charset", "utf8mb4"), ("format", "ROW")];
    flags.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl<'a> Generator<'a> {
    pub fn new(grammar: &'a Grammar, flavor: Flavor, seed: u64) -> Generator<'a> {
        let sessions = vec![initial_flags(flavor); SESSIONS];
        let random = Choices::from_seed(seed);
        Generator { grammar, random, sessions, session: 0, deck: Vec::new() }
    }

    /// A scenario of one of `kinds` in a random session, and its kind.
    pub fn next(&mut self, kinds: &[&'a str]) -> Result<(&'a str, Vec<Step>)> {
        if self.deck.is_empty() {
            self.deck = kinds.to_vec();
            self.random.shuffle(&mut self.deck);
        }
        let kind = self.deck.pop().context("no statement kinds")?;
        self.session = self.random.pick(0..SESSIONS as u64) as usize;
        Ok((kind, self.scenario(&format!("{{{kind}}}"), true)?))
    }

    /// The steps of a template, without added comments.
    pub fn plain(&mut self, template: &str) -> Result<Vec<Step>> {
        self.scenario(template, false)
    }

    fn scenario(&mut self, template: &str, decorated: bool) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        for part in self.expand(template)?.split(";;").map(str::trim) {
            let (directive, rest) = match part.strip_prefix('!') {
                Some(part) => part.split_once(' ').unwrap_or((part, "")),
                None => ("", part),
            };
            let action = match directive {
                "" if rest.is_empty() => continue,
                "" => self.statement(rest, Expect::Success, decorated)?,
                "fail" => self.statement(rest, Expect::Failure, decorated)?,
                "try" => self.statement(rest, Expect::Anything, false)?,
                "must" => self.statement(rest, Expect::Required, false)?,
                "everywhere" => Action::Everywhere(rest.to_owned()),
                "file" => Action::File(self.encode(&rest.replace('~', " "))),
                "connect" => {
                    let flags = &mut self.sessions[self.session];
                    flags.retain(|name, _| name == "flavor");
                    flags.insert("charset".into(), "utf8mb4".into());
                    flags.insert("format".into(), "ROW".into());
                    flags.insert("user".into(), rest.into());
                    Action::Connect(rest.to_owned())
                }
                "flag" => {
                    let (name, value) = rest.split_once(' ').context("!flag needs two words")?;
                    self.sessions[self.session].insert(name.into(), value.into());
                    continue;
                }
                "next" | "previous" => {
                    let by = if directive == "next" { 1 } else { SESSIONS - 1 };
                    self.session = (self.session + by) % SESSIONS;
                    continue;
                }
                _ => bail!("unknown directive in {part}"),
            };
            let format = self.sessions[self.session]["format"].clone();
            steps.push(Step { session: self.session, format, action });
        }
        ensure!(!steps.is_empty(), "{template} has no steps");
        Ok(steps)
    }

    fn expand(&mut self, template: &str) -> Result<String> {
        Expansion::new(self.grammar, &self.sessions[self.session], &mut self.random).text(template)
    }

    fn statement(&mut self, sql: &str, expect: Expect, decorated: bool) -> Result<Action> {
        let words: Vec<&str> = sql.split(' ').filter(|word| !word.is_empty()).collect();
        let text = match decorated && self.random.pick(0..3) == 0 {
            true => self.decorate(&words)?,
            false => words.join(" "),
        };
        let text = text.replace('~', " ");
        Ok(Action::Statement { bytes: self.encode(&text), text, expect })
    }

    /// Adds comments and other white space, and changes the case of keywords.
    fn decorate(&mut self, words: &[&str]) -> Result<String> {
        let lower_case = self.random.pick(0..2) == 0;
        let mut text = self.expand("{leading_comment}")?;
        // MariaDB logs these statements anew. It misses an IF EXISTS in an executable comment, or copies the comment.
        let regenerated = self.sessions[self.session]["flavor"] == "mariadb"
            && words.first() == Some(&"DROP")
            && words.iter().any(|word| ["TABLE", "SEQUENCE"].contains(word));
        for (index, word) in words.iter().enumerate() {
            // The first words are those from which an applier might guess what a statement does.
            let odds = if index < 5 { 4 } else { 20 };
            if index > 0 {
                let plain = self.random.pick(0..odds) != 0;
                text += &self.expand(if plain { " " } else { "{gap}" })?;
            }
            let keyword = word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
            let word = if keyword && lower_case { word.to_lowercase() } else { (*word).to_owned() };
            text += &match keyword && !regenerated && self.random.pick(0..odds * 3) == 0 {
                true => format!("{} {word} */", self.expand("{executable_comment}")?),
                false => word,
            };
        }
        Ok(text + &self.expand("{trailing_comment}")?)
    }

    fn encode(&self, text: &str) -> Vec<u8> {
        let encoding = match self.sessions[self.session]["charset"].as_str() {
            "latin1" => WINDOWS_1252,
            "cp1251" => WINDOWS_1251,
            "sjis" | "cp932" => SHIFT_JIS,
            "ujis" => EUC_JP,
            "gbk" => GBK,
            "big5" => BIG5,
            _ => UTF_8,
        };
        encoding.encode(text).0.into_owned()
    }
}
