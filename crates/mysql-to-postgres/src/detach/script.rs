//! The SQL file with all that is left for a person. Pure.

use std::collections::BTreeMap;

use super::omissions::Omission;

const INTRODUCTION: &str = "Definitions are commented out, and are the source's unless they begin with ALTER TABLE.
No SQL was translated. Run any statement that is not commented out once you have corrected the rows that it names.
Accounts, grants, comments and partitioning were not carried over either, and are not listed.";

/// Every line of `text` becomes a comment, whatever the source's names and programs contain.
fn comment(out: &mut String, indent: &str, text: &str) {
    for line in text.lines().flat_map(|line| line.split('\r')) {
        let line = line.replace(|it: char| it.is_control() && it != '\t', "\u{fffd}");
        out.push_str(format!("-- {indent}{line}").trim_end());
        out.push('\n');
    }
}

fn heading(out: &mut String, text: &str) {
    out.push('\n');
    comment(out, "", &format!("==== {text} ===="));
}

pub(super) fn text(
    database: &str,
    warnings: &[String],
    omitted: &[Omission],
    limits: &[String],
) -> String {
    let mut out = String::new();
    comment(
        &mut out,
        "",
        &format!("What database {database} still lacks of its source.\n{INTRODUCTION}"),
    );
    for warning in warnings {
        out.push('\n');
        comment(&mut out, "", &format!("WARNING: {warning}"));
    }
    let mut kinds = BTreeMap::<&str, Vec<&Omission>>::new();
    for one in omitted {
        kinds.entry(one.kind).or_default().push(one);
    }
    for (kind, all) in kinds {
        heading(&mut out, kind);
        for one in all {
            comment(&mut out, "", &one.title());
            comment(&mut out, "  ", &one.definition);
            out.extend(one.statement.iter().map(|statement| format!("{statement};\n")));
        }
    }
    if !limits.is_empty() {
        heading(
            &mut out,
            "limits on new values: string lengths, UNSIGNED, and the members of ENUM and SET",
        );
        comment(&mut out, "  ", &limits.join("\n"));
    }
    out
}
