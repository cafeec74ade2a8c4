//! Where the log is archived.

use std::path::PathBuf;

use super::Secret;
use super::error::{Fault, Problem, at};
use super::files::{Files, read_secret};
use crate::text_file::BOM;

/// The object store for the log's sealed segments, and its credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveConfig {
    /// As configured. It contains no secret.
    pub url: String,
    /// The store that `url` names.
    pub place: ArchiveStore,
    /// The prefix of every object name. May be empty.
    pub prefix: String,
    /// Settings under the names of the store's usual environment variables, which they override.
    pub options: Vec<(String, Secret)>,
}

/// The kind of store, and its directory, bucket or container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArchiveStore {
    /// A folder, on a disk that is not the log's.
    Folder(PathBuf),
    /// A bucket of Amazon S3 or a compatible store.
    S3(String),
    /// A bucket of Google Cloud Storage.
    Google(String),
    /// A container of Azure Blob Storage.
    Azure(String),
}

impl ArchiveConfig {
    /// Takes a URL: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`,
    /// `file:///FOLDER`. `None` for any other text.
    pub fn of(url: &str) -> Option<ArchiveConfig> {
        let (kind, rest) = url.split_once("://")?;
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let named = |make: fn(String) -> ArchiveStore| {
            // Text before an @ could be a credential.
            let legal = !name.is_empty() && !name.contains(['@', '?', ':']);
            legal.then(|| make(name.to_owned()))
        };
        let (place, prefix) = match kind {
            "file" if name.is_empty() && !prefix.is_empty() => {
                (ArchiveStore::Folder(PathBuf::from(format!("/{prefix}"))), "")
            }
            "s3" => (named(ArchiveStore::S3)?, prefix),
            "gs" => (named(ArchiveStore::Google)?, prefix),
            "az" => (named(ArchiveStore::Azure)?, prefix),
            _ => return None,
        };
        let prefix = prefix.trim_matches('/');
        let legal = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(['?', '#']);
        let legal = prefix.is_empty() || prefix.split('/').all(legal);
        legal.then(|| ArchiveConfig {
            url: url.to_owned(),
            place,
            prefix: prefix.to_owned(),
            options: Vec::new(),
        })
    }
}

pub(super) fn validate(
    url: Option<String>,
    credentials: Option<PathBuf>,
    files: &Files,
) -> Result<Option<ArchiveConfig>, Fault> {
    let Some(url) = url else {
        let unused = "is set, but agent.archive is not";
        return at(
            "agent.archive_credentials_file",
            match credentials {
                Some(_) => Err(Problem::Credentials(unused.to_owned())),
                None => Ok(None),
            },
        );
    };
    let config = ArchiveConfig::of(&url).ok_or(Problem::Archive);
    let mut config = at("agent.archive", config)?;
    if let Some(file) = credentials {
        let options = read_secret(files.path(file)).and_then(|text| options(&text));
        config.options = at("agent.archive_credentials_file", options)?;
    }
    Ok(Some(config))
}

/// One `NAME=VALUE` per line. Empty lines and lines that begin with `#` are ignored.
fn options(text: &str) -> Result<Vec<(String, Secret)>, Problem> {
    let lines = (1..).zip(text.trim_start_matches(BOM).lines().map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let option = |(number, line): (usize, &str)| {
        let parts = line.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
        let parts =
            parts.filter(|(name, _)| !name.is_empty() && !name.contains(char::is_whitespace));
        let (name, value) = parts
            .ok_or_else(|| Problem::Credentials(format!("line {number} is not NAME=VALUE")))?;
        Ok((name.to_owned(), Secret::new(value)))
    };
    lines.map(option).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_taken_apart() {
        for (url, place, prefix) in [
            ("s3://logs/a/b/", ArchiveStore::S3("logs".to_owned()), "a/b"),
            ("s3://logs", ArchiveStore::S3("logs".to_owned()), ""),
            ("gs://logs/a", ArchiveStore::Google("logs".to_owned()), "a"),
            ("az://logs/a", ArchiveStore::Azure("logs".to_owned()), "a"),
            ("file:///mnt/logs", ArchiveStore::Folder("/mnt/logs".into()), ""),
        ] {
            let config = ArchiveConfig::of(url).unwrap();
            assert_eq!((config.place, &*config.prefix), (place, prefix), "{url}");
        }
        for url in [
            "",
            "s3",
            "s3://",
            "s3:///a",
            "file://mnt/logs",
            "file:///",
            "http://h/b",
            "s3://key:secret@logs/a",
            "s3://logs/a/../b",
            "s3://logs/a//b",
            "s3://logs/a?x=1",
            "/mnt/logs",
        ] {
            assert_eq!(ArchiveConfig::of(url), None, "{url}");
        }
    }

    #[test]
    fn credentials_are_lines_of_names_and_values() {
        let read = options("# of S3\nAWS_SECRET_ACCESS_KEY = a=b/c+\n\nAWS_REGION=eu-west-1\r\n");
        let read = read.unwrap();
        assert_eq!(read[0], ("AWS_SECRET_ACCESS_KEY".to_owned(), Secret::new("a=b/c+")));
        assert_eq!(read[1].1.reveal(), "eu-west-1");
        let error = options("AWS_REGION=x\nhunter2").unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("hunter2"), "{error}");
    }
}
