//! Reads the files in `grammar/` and expands their rules into SQL. `grammar/README.md` has the syntax.

use std::collections::BTreeMap;
use std::path::Path;

use crate::support::random::Choices;
use crate::support::{Context, Result, bail, ensure};

/// Facts about the server and a session, such as `charset` = `sjis`. Conditions test the values.
pub type Flags = BTreeMap<String, String>;

/// All rules, by name.
pub struct Grammar(BTreeMap<String, Vec<String>>);

impl Grammar {
    pub fn load() -> Result<Grammar> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/servers/native_oracle/grammar");
        let mut grammar = Grammar(BTreeMap::new());
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "txt") {
                let text = std::fs::read_to_string(&path)?;
                grammar.add(&text).with_context(|| path.display().to_string())?;
            }
        }
        Ok(grammar)
    }

    fn add(&mut self, text: &str) -> Result<()> {
        let mut rule = "";
        for line in text.lines() {
            let content = line.trim();
            if content.is_empty() || content.starts_with('#') {
                continue;
            }
            if !line.starts_with(' ') {
                rule = content.strip_suffix(':').with_context(|| format!("not a rule: {line}"))?;
                ensure!(self.0.insert(rule.into(), Vec::new()).is_none(), "duplicate rule {rule}");
                continue;
            }
            let alternatives = self.0.get_mut(rule).context("text before the first rule")?;
            match alternatives.last_mut() {
                Some(last) if line.starts_with("    ") => *last += &format!(" {content}"),
                _ => alternatives.push(content.to_owned()),
            }
        }
        Ok(())
    }

    /// The alternatives of a rule whose conditions hold, each as often as its weight.
    pub fn alternatives(&self, rule: &str, flags: &Flags) -> Result<Vec<&str>> {
        let all = self.0.get(rule).with_context(|| format!("there is no rule {rule:?}"))?;
        Ok(eligible(all.iter().map(String::as_str), flags))
    }
}

fn eligible<'a>(alternatives: impl IntoIterator<Item = &'a str>, flags: &Flags) -> Vec<&'a str> {
    let is_set = |flag: &str| flags.values().any(|value| value == flag);
    let holds = |condition: &str| match condition.strip_prefix('!') {
        Some(any) => !any.split(',').any(is_set),
        None => condition.split(',').any(is_set),
    };
    let mut found = Vec::new();
    for text in alternatives {
        let guarded = text.strip_prefix('[').and_then(|rest| rest.split_once("] "));
        let (conditions, text) = guarded.unwrap_or(("", text));
        let weighted = text.split_once("x ").and_then(|(n, rest)| Some((n.parse().ok()?, rest)));
        let (weight, text) = weighted.unwrap_or((1, text));
        if conditions.split_whitespace().all(holds) {
            found.extend(std::iter::repeat_n(text, weight));
        }
    }
    found
}

/// Byte offsets of `wanted` outside of braces.
fn outside_braces(text: &str, wanted: char) -> impl Iterator<Item = usize> {
    let mut depth = 0;
    text.char_indices().filter_map(move |(at, c)| {
        let found = c == wanted && depth == 0;
        depth += i32::from(c == '{') - i32::from(c == '}');
        found.then_some(at)
    })
}

/// The expansion of one scenario, with its variables.
pub struct Expansion<'a> {
    grammar: &'a Grammar,
    flags: &'a Flags,
    random: &'a mut Choices,
    variables: BTreeMap<String, String>,
}

impl<'a> Expansion<'a> {
    pub fn new(grammar: &'a Grammar, flags: &'a Flags, random: &'a mut Choices) -> Expansion<'a> {
        Expansion { grammar, flags, random, variables: BTreeMap::new() }
    }

    /// Replaces everything in braces.
    pub fn text(&mut self, template: &str) -> Result<String> {
        let (mut text, mut rest) = (String::new(), template);
        while let Some((before, inside)) = rest.split_once('{') {
            let end = outside_braces(inside, '}').next();
            let end = end.with_context(|| format!("unclosed brace in {template}"))?;
            text += before;
            text += &self.placeholder(&inside[..end])?;
            rest = &inside[end + 1..];
        }
        Ok(text + rest)
    }

    fn placeholder(&mut self, body: &str) -> Result<String> {
        if let Some((name, value)) = body.split_once('=').filter(|_| body.starts_with('$')) {
            let value = self.placeholder(value)?;
            self.variables.insert(name.to_owned(), value.clone());
            return Ok(value);
        }
        if let Some(name) = body.strip_prefix("quote ") {
            let ansi = self.flags.values().any(|flag| flag == "ansi_quotes");
            let quote = if ansi && self.random.pick(0..2) == 0 { "\"" } else { "`" };
            let name = self.text(name)?.replace(quote, &quote.repeat(2));
            return Ok(format!("{quote}{name}{quote}"));
        }
        if let Some(rules) = body.strip_prefix("shuffle ") {
            let items = rules.split_whitespace().map(|rule| self.placeholder(rule));
            let mut items = items.collect::<Result<Vec<_>>>()?;
            self.random.shuffle(&mut items);
            return Ok(items.join(", "));
        }
        let mut options = Vec::new();
        let mut start = 0;
        for bar in outside_braces(body, '|') {
            options.push(&body[start..bar]);
            start = bar + 1;
        }
        if !options.is_empty() {
            options.push(&body[start..]);
            return self.one_of(&eligible(options, self.flags), body);
        }
        if let Some((low, high)) = body.split_once("..") {
            return Ok(self.random.pick(low.parse()?..high.parse::<u64>()? + 1).to_string());
        }
        match body {
            "newline" => Ok("\n".to_owned()),
            "tab" => Ok("\t".to_owned()),
            _ if body.starts_with('$') => {
                self.variables.get(body).cloned().with_context(|| format!("{body} is not set"))
            }
            _ => self.one_of(&self.grammar.alternatives(body, self.flags)?, body),
        }
    }

    fn one_of(&mut self, alternatives: &[&str], rule: &str) -> Result<String> {
        if alternatives.is_empty() {
            bail!("no alternative of {rule} fits {:?}", self.flags);
        }
        let chosen = self.random.pick(0..alternatives.len() as u64);
        self.text(alternatives[chosen as usize])
    }
}
