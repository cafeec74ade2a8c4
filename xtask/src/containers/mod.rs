//! A container engine: Docker with the official images, or else a private Podman with stand-ins for them.

pub mod dockerfile;
mod podman;
mod stand_ins;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use self::podman::Podman;
use crate::servers;
use crate::shell::capture;

/// An image that the Dockerfile or docker-compose.yml takes from Docker Hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Base {
    Debian,
    Rust,
    Mariadb,
    Postgres,
}

impl Base {
    fn name(self) -> &'static str {
        match self {
            Base::Debian => "debian:bookworm-slim",
            Base::Rust => "rust:1-bookworm",
            Base::Mariadb => "mariadb:10.11",
            Base::Postgres => "postgres:18",
        }
    }
}

/// Podman and all its containers end when this is dropped.
pub struct Engine {
    /// `None` for Docker.
    podman: Option<Podman>,
    /// For caches and logs.
    directory: PathBuf,
    _lock: File,
}

impl Engine {
    /// Chooses the engine, prints the choice, and provides the images.
    pub fn start(images: &[Base]) -> Result<Engine> {
        let directory = std::path::absolute(servers::cache_dir()?.join("containers"))?;
        fs::create_dir_all(&directory)?;
        let lock = File::create(directory.join("lock"))?;
        lock.try_lock()
            .context("another `cargo xtask test-compose` or `dist --image` is running")?;
        let podman = match pull_with_docker(images) {
            Ok(()) => {
                println!("engine: Docker, with the official images");
                None
            }
            Err(reason) => {
                println!(
                    "engine: Podman, with stand-in images built from Debian 12, because {reason}"
                );
                let podman = Podman::start(&directory)?;
                for image in images {
                    stand_ins::build(&podman, *image, &directory)?;
                }
                Some(podman)
            }
        };
        Ok(Engine { podman, directory, _lock: lock })
    }

    /// A program that reaches the engine's socket and the containers' published ports.
    pub fn command(&self, program: &str) -> Result<Command> {
        match &self.podman {
            Some(podman) => podman.command(program),
            None => Ok(Command::new(program)),
        }
    }

    /// `docker` or `podman`.
    pub fn client(&self) -> Result<Command> {
        self.command(if self.podman.is_some() { "podman" } else { "docker" })
    }
}

fn pull_with_docker(images: &[Base]) -> Result<()> {
    let docker = |seconds: &str, arguments: &[&str]| {
        capture(Command::new("timeout").args(["--foreground", seconds, "docker"]).args(arguments))
    };
    docker("30", &["info"]).context("no Docker engine answers")?;
    for name in images.iter().map(|image| image.name()) {
        // Without a network, an image that was pulled earlier will do.
        docker("900", &["pull", name])
            .or_else(|error| docker("30", &["image", "inspect", name]).map_err(|_| error))
            .map_err(|error| anyhow::anyhow!("Docker cannot pull {name}: {error}"))?;
    }
    Ok(())
}

/// The full form of a Docker image's name. Podman would complete a short name with `localhost/`.
fn qualified(name: &str) -> String {
    format!("docker.io/library/{name}")
}
