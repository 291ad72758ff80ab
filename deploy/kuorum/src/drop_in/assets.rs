//! `kuorum assets`: creates the directory in which envtest and similar tools look for their server binaries.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use clap::Args;
use kuorum_cache::kubernetes_version;
use kuorum_platform::files;
use kuorum_schema::features::Release;

use super::{Program, RELEASE_VARIABLE};

/// Arguments of `kuorum assets`.
#[derive(Debug, Args)]
pub struct AssetsArgs {
    /// Directory in which to create the links. Defaults to kuorum/assets in the user's cache directory, or to
    /// kuorum/assets-VERSION with --emulated-version
    dir: Option<PathBuf>,
    /// Kubernetes release that the directory's kube-apiserver serves, such as 1.36. Defaults to the latest
    #[arg(long, value_name = "VERSION", value_parser = kubernetes_version::parse_flag)]
    emulated_version: Option<Release>,
}

/// Creates the symlinks and prints their directory.
pub fn run(args: AssetsArgs) -> Result<()> {
    let release = args.emulated_version;
    let dir = args
        .dir
        .or_else(|| default_directory(release))
        .context("HOME is not set: specify a directory")?;
    fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;

    let dir = dir.canonicalize()?;
    let kuorum = env::current_exe().context("locate the kuorum executable")?;
    let [apiserver, etcd] = [Program::KubeApiserver, Program::Etcd].map(|program| dir.join(program.name()));
    for path in [&apiserver, &etcd] {
        ensure!(
            path.is_symlink() || !path.exists(),
            "{} exists and is not a symlink: specify another directory",
            path.display()
        );
    }

    match release {
        Some(release) => link(&write_launcher(&kuorum, &dir, release)?, &apiserver)?,
        None => link(&kuorum, &apiserver)?,
    }

    link(&kuorum, &etcd)?;
    if !dir.join("kubectl").exists() {
        match find_kubectl() {
            Some(kubectl) => link(&kubectl, &dir.join("kubectl"))?,
            None => eprintln!("kuorum: kubectl is not on the PATH, so it was not linked"),
        }
    }

    println!("{}", dir.display());
    Ok(())
}

/// Writes a script that runs kuorum as kube-apiserver of `release`, since a link cannot carry a setting, and returns
/// its path.
fn write_launcher(kuorum: &Path, dir: &Path, release: Release) -> Result<PathBuf> {
    let dir = dir.join(".kuorum");
    fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
    let apiserver = dir.join(Program::KubeApiserver.name());
    let launcher = dir.join("launcher");
    link(kuorum, &apiserver)?;

    let quoted = apiserver
        .to_str()
        .context("the directory's path is not UTF-8")?
        .replace('\'', r"'\''");
    let script = format!("#!/bin/sh\nexport {RELEASE_VARIABLE}={release}\nexec '{quoted}' \"$@\"\n");
    files::replace(&launcher, script.as_bytes(), 0o755).with_context(|| format!("create {}", launcher.display()))?;
    Ok(launcher)
}

fn default_directory(release: Option<Release>) -> Option<PathBuf> {
    let name = release.map_or_else(|| "assets".to_owned(), |release| format!("assets-{release}"));
    let chosen = env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute());
    Some(
        chosen
            .or_else(|| Some(env::home_dir()?.join(".cache")))?
            .join("kuorum")
            .join(name),
    )
}

fn find_kubectl() -> Option<PathBuf> {
    let found = env::split_paths(&env::var_os("PATH")?)
        .map(|dir| dir.join("kubectl"))
        .find(|path| path.is_file())?;
    std::path::absolute(found).ok()
}

/// Creates the link atomically, because other test suites may be using the same directory.
fn link(target: &Path, path: &Path) -> Result<()> {
    let temporary = path.with_extension(format!("{}.tmp", std::process::id()));
    let created = symlink(target, &temporary).and_then(|()| fs::rename(&temporary, path));
    created.with_context(|| format!("create {}", path.display()))
}
