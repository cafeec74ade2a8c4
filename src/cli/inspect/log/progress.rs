//! The progress bar of a pass over a log. Shown only if standard error is a terminal.

use std::path::Path;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// A bar that counts the bytes of the segments in `dir`, and is cleared when it is dropped.
pub(super) fn bar(dir: &Path) -> ProgressBar {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let segments = files.filter(|file| file.path().extension().is_some_and(|end| end == "seg"));
    let bytes = segments.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
    let style = ProgressStyle::with_template("[{bar:24}] {percent}% {bytes} of {total_bytes}");
    let style = style.expect("the template is valid").progress_chars("#.");
    ProgressBar::new(bytes).with_style(style).with_finish(ProgressFinish::AndClear)
}
