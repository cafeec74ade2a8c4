//! The manual refers only to pages, headings and source files that exist.

use std::fs;
use std::path::{Path, PathBuf};

use crate::packaging::files_in;

/// The folders that documents cite files in.
const CITED: [&str; 10] = [
    "src/",
    "crates/",
    "wal/",
    "tests/",
    "xtask/",
    "ops/",
    "docs/",
    "schemas/",
    "examples/",
    "clients/",
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn pages() -> Vec<PathBuf> {
    let folders = ["", "examples", "schemas", "wal", "fuzz"];
    let files =
        folders.iter().flat_map(|folder| fs::read_dir(root().join(folder)).expect("a folder"));
    let files = files.map(|entry| entry.expect("a file").path());
    let mut pages: Vec<PathBuf> = files.filter(|path| is_page(path)).collect();
    pages.extend(pages_below(&root().join("docs")));
    pages
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// The Markdown files in a folder and its subfolders.
pub fn pages_below(folder: &Path) -> Vec<PathBuf> {
    files_in(folder).expect("a folder").into_iter().filter(|path| is_page(path)).collect()
}

/// The text outside fenced code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).expect("a page").split("```").step_by(2).collect()
}

/// The anchors that GitHub gives a page's headings.
fn anchors(page: &Path) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The number of the pages' local links, and those whose file or heading is missing.
pub fn check_links(pages: &[PathBuf]) -> (usize, Vec<String>) {
    let (mut checked, mut dead) = (0, Vec::new());
    for page in pages {
        let text = prose(page);
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            checked += 1;
            if !target.exists()
                || !anchor.is_empty() && !anchors(&target).iter().any(|one| one == anchor)
            {
                dead.push(format!("{}: {link}", page.display()));
            }
        }
    }
    (checked, dead)
}

#[test]
fn the_contents_page_lists_every_page() {
    let docs = root().join("docs");
    let contents = prose(&docs.join("README.md"));
    for page in pages_below(&docs) {
        let name = page.strip_prefix(&docs).expect("a page of the manual").display().to_string();
        // reference/errors.md lists the error pages.
        let is_exempt = name == "README.md" || name.starts_with("errors/");
        let listed = is_exempt || contents.contains(&format!("]({name})"));
        assert!(listed, "add {name} to docs/README.md");
    }
}

#[test]
fn links_and_cited_files_exist() {
    let (mut checked, mut dead) = check_links(&pages());
    for page in pages() {
        let text = prose(&page);
        let is_path = |code: &&str| {
            CITED.iter().any(|folder| code.starts_with(folder)) && !code.contains([' ', '*', '{'])
        };
        for path in text.split('`').skip(1).step_by(2).filter(is_path) {
            checked += 1;
            if !root().join(path).exists() {
                dead.push(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(checked > 100, "only {checked} references were found");
    assert!(dead.is_empty(), "{}", dead.join("\n"));
}
