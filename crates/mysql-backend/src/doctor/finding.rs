//! The result of one check of a server, with its fix. Pure.

use std::fmt;

use plimsoll_node::explain::Code;
use serde::Serialize;

/// A finding's severity, most severe first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The server cannot meet the requirement, because of how it was built or started.
    Impossible,
    /// A guarantee does not hold.
    Wrong,
    /// The server works, but the operator should know.
    Warning,
    /// For completeness.
    Note,
    /// The requirement is met.
    Good,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Verdict::Impossible => "IMPOSSIBLE",
            Verdict::Wrong => "WRONG",
            Verdict::Warning => "warning",
            Verdict::Note => "note",
            Verdict::Good => "good",
        })
    }
}

/// How to correct a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fix {
    /// These statements, in this order, on this server; `--fix` runs them.
    Run(Vec<String>),
    /// One sentence of instructions for the operator.
    ByHand(String),
}

impl fmt::Display for Fix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fix::Run(statements) => write!(f, "{};", statements.join("; ")),
            Fix::ByHand(text) => f.write_str(text),
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The variable or subject, in one word.
    pub topic: &'static str,
    /// The PLM code, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
    pub verdict: Verdict,
    /// What was found, and why that matters.
    pub what: String,
    /// `None` if nothing is wrong or there is no fix.
    #[serde(rename = "mend")]
    pub fix: Option<Fix>,
    /// The line for the server's option file that keeps the setting right after a restart.
    pub option: Option<String>,
    /// A source's agent refuses to start an epoch with this finding.
    #[serde(skip)]
    pub refuses: bool,
}

impl Finding {
    /// A finding without a fix.
    pub fn new(topic: &'static str, verdict: Verdict, what: impl Into<String>) -> Finding {
        let what = what.into();
        Finding { topic, code: None, verdict, what, fix: None, option: None, refuses: false }
    }

    pub fn good(topic: &'static str, what: impl Into<String>) -> Finding {
        Finding::new(topic, Verdict::Good, what)
    }

    /// Repaired by these statements.
    #[must_use]
    pub fn run(mut self, statements: impl IntoIterator<Item = impl Into<String>>) -> Finding {
        self.fix = Some(Fix::Run(statements.into_iter().map(Into::into).collect()));
        self
    }

    /// The operator must fix it.
    #[must_use]
    pub fn by_hand(mut self, text: impl Into<String>) -> Finding {
        self.fix = Some(Fix::ByHand(text.into()));
        self
    }

    #[must_use]
    pub fn code(mut self, code: Code) -> Finding {
        self.code = Some(code);
        self
    }

    /// A source's agent refuses to start an epoch with this finding.
    #[must_use]
    pub fn refusing(mut self) -> Finding {
        self.refuses = true;
        self
    }

    /// The finding and its fix, in one line.
    pub fn sentence(&self) -> String {
        match &self.fix {
            Some(fix) => format!("{}; {fix}", self.what),
            None => self.what.clone(),
        }
    }
}

/// Nothing is wrong or impossible.
pub fn sound(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.verdict > Verdict::Wrong)
}
