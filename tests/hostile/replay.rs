//! Every committed input of the fuzz targets, through the targets' own functions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use plimsoll::fuzzing::TARGETS;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

fn fuzz(folder: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz").join(folder)
}

/// What lies in a folder; nothing where there is none.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Vec::new() };
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("can be listed").path()).collect();
    paths.sort();
    paths
}

fn names(folder: &str) -> BTreeSet<String> {
    let stem = |path: PathBuf| path.file_stem().map(|name| name.to_string_lossy().into_owned());
    entries(&fuzz(folder)).into_iter().filter_map(stem).collect()
}

#[test]
fn what_was_found_stays_mended() {
    for (name, target) in TARGETS {
        for folder in ["corpus", "regressions"] {
            let inputs = entries(&fuzz(folder).join(name));
            println!("{name}: {} in {folder}", inputs.len());
            for path in inputs {
                let bytes = std::fs::read(&path).expect("can be read");
                // The name of the input that fails is the last one shown.
                println!("{}", path.display());
                target(&bytes);
            }
        }
    }
}

#[test]
fn mutated_seeds_of_the_postgres_parsers_pass() {
    let mut random = SplitMix64::seed_from_u64(19);
    let mut below = |limit: usize| random.next_u64() as usize % limit;
    for (name, target) in TARGETS.iter().filter(|(name, _)| name.starts_with("postgres_")) {
        for path in entries(&fuzz("corpus").join(name)) {
            let seed = std::fs::read(&path).expect("can be read");
            for _ in 0..2000 {
                let mut bytes = seed.clone();
                for _ in 0..=below(4) {
                    let byte = [0, 0xff, below(256) as u8, seed[below(seed.len())]][below(4)];
                    bytes
                        .iter_mut()
                        .skip(below(seed.len()))
                        .take(1 << below(4))
                        .for_each(|at| *at = byte);
                }
                bytes.truncate(below(4 * seed.len()));
                let passed = std::panic::catch_unwind(|| target(&bytes)).is_ok();
                assert!(passed, "{name}: {bytes:?}");
            }
        }
    }
}

#[test]
fn every_target_has_a_program_and_seeds() {
    let targets: BTreeSet<String> = TARGETS.iter().map(|(name, _)| (*name).to_owned()).collect();
    let groups = names("targets");
    let programs = groups.iter().flat_map(|group| names(&format!("targets/{group}")));
    assert_eq!(programs.collect::<BTreeSet<_>>(), targets);
    assert_eq!(names("corpus"), targets);
    assert!(names("regressions").is_subset(&targets));
    let manifest = std::fs::read_to_string(fuzz("Cargo.toml")).expect("can be read");
    for name in targets {
        assert!(!entries(&fuzz("corpus").join(&name)).is_empty(), "{name} has no seed");
        assert!(manifest.contains(&format!("/{name}.rs\"")), "{name}: Cargo.toml");
    }
}
