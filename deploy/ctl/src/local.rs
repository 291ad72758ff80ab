//! Finds the store of `kuorum dev`, `deploy/local/up` or Compose by the files in its directory.

use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use kuorum_platform::files::parent_of;

use super::target::{Credentials, Target, Transport};

/// The name of the socket in the data directory of `kuorum dev` that leads to its store.
pub const STORE_SOCKET: &str = "store.sock";
/// The default directory of `kuorum dev --from`.
pub const COPY_DIRECTORY: &str = "kuorum-copy";
/// Where the ways to run kuorum locally keep their files by default.
const DEFAULT_DIRECTORIES: [&str; 4] = ["kuorum-data", "kuorum-cluster", "deploy/out", COPY_DIRECTORY];
/// The file in which `deploy/local/up` lists the members' client URLs.
const ENDPOINTS_FILE: &str = "endpoints";
const COMPOSE_MEMBERS: [&str; 3] = ["store-1", "store-2", "store-3"];
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the directory of the local cluster that the user means: that of the kubeconfig in use, or else the only one
/// that is running. Returns `None` if there is no such directory.
pub(super) fn find(kubeconfig: Option<PathBuf>) -> Result<Option<PathBuf>> {
    // A relative path keeps the address of a Unix socket within its 107 bytes.
    let relative = |path: PathBuf| match env::current_dir().map(|current| path.strip_prefix(current)) {
        Ok(Ok(relative)) => relative.to_path_buf(),
        _ => path,
    };
    let named = kubeconfig.filter(|path| path.is_file()).map(|path| parent_of(&relative(path)));
    choose(named, &DEFAULT_DIRECTORIES.map(PathBuf::from))
}

fn choose(named: Option<PathBuf>, defaults: &[PathBuf]) -> Result<Option<PathBuf>> {
    if let Some(named) = named.filter(|directory| describe(directory).is_some()) {
        return Ok(Some(named));
    }

    let found = defaults.iter().filter_map(|directory| Some((directory, describe(directory)?)));
    let (running, stopped): (Vec<_>, Vec<_>) = found.partition(|(_, target)| is_running(target));
    match (&running[..], &stopped[..]) {
        ([], []) => Ok(None),
        ([(directory, _)], _) | ([], [(directory, _), ..]) => Ok(Some((*directory).clone())),
        _ => {
            let names: Vec<String> = running.iter().map(|(directory, _)| directory.display().to_string()).collect();
            bail!(
                "clusters are running in {}: choose one with --cluster-dir, or export its KUBECONFIG",
                names.join(" and ")
            )
        }
    }
}

/// Returns how to reach the store of the cluster in `directory`.
pub(super) fn open(directory: &Path) -> Result<Target> {
    let name = directory.display();
    let target = describe(directory).with_context(|| {
        format!("{name} is not a directory of `kuorum dev`, deploy/local/up or deploy/compose.yaml")
    })?;
    check_owner(directory)?;
    ensure!(
        is_running(&target),
        "the cluster in {name} is not running. Start it, or name another with --cluster-dir or --endpoints"
    );
    Ok(target)
}

/// Fails if another user could have planted a server or a kubeconfig, as in a shared directory.
fn check_owner(directory: &Path) -> Result<()> {
    const WRITABLE_BY_OTHERS: u32 = 0o002;
    let name = directory.display();
    let user = nix::unistd::geteuid().as_raw();
    let metadata = fs::metadata(directory).with_context(|| format!("read {name}"))?;
    ensure!(metadata.uid() == user, "{name} belongs to another user: run this as its owner");
    ensure!(metadata.mode() & WRITABLE_BY_OTHERS == 0, "{name} is not trusted, since every user can write to it");
    for entry in [STORE_SOCKET, ENDPOINTS_FILE, "kubeconfig", "operator", "pki"].map(|entry| directory.join(entry)) {
        let is_foreign = entry.symlink_metadata().is_ok_and(|metadata| metadata.uid() != user);
        ensure!(!is_foreign, "{} belongs to another user", entry.display());
    }
    Ok(())
}

fn describe(directory: &Path) -> Option<Target> {
    if directory.join("store/FORMAT").is_file() && directory.join("kubeconfig").is_file() {
        let socket = directory.join(STORE_SOCKET);
        return Some(Target {
            endpoints: vec![format!("unix://{}", socket.display())],
            transport: Transport::Dev(socket),
        });
    }

    let operator = directory.join("operator");
    if operator.join("operator.crt").is_file() {
        let endpoints = COMPOSE_MEMBERS.map(|name| format!("https://{name}:2379")).into();
        return Some(Target {
            endpoints,
            transport: Transport::Sockets(Credentials::in_directory(&operator), operator.join("sockets")),
        });
    }

    let store = directory.join("pki/store");
    if !store.is_dir() {
        return None;
    }

    let listed = fs::read_to_string(directory.join(ENDPOINTS_FILE)).ok()?;
    let endpoints = listed.lines().map(str::to_owned).collect();
    Some(Target {
        endpoints,
        transport: Transport::Tcp(Credentials::in_directory(&store)),
    })
}

fn is_running(target: &Target) -> bool {
    target.endpoints.iter().any(|endpoint| match target.socket(endpoint) {
        Some(socket) => UnixStream::connect(socket).is_ok(),
        None => {
            let mut addresses = endpoint.trim_start_matches("https://").to_socket_addrs().into_iter().flatten();
            addresses.any(|address| TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok())
        }
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::unix::fs::PermissionsExt;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn write(path: &Path, text: &str) {
        fs::create_dir_all(parent_of(path)).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn the_kubeconfig_or_else_the_only_running_cluster_decides() {
        let root = tempfile::tempdir().unwrap();
        let defaults = DEFAULT_DIRECTORIES.map(|name| root.path().join(name));
        let [dev, processes, compose, _] = &defaults;
        assert_eq!(choose(Some(root.path().into()), &defaults).unwrap(), None);

        for file in [dev.join("store/FORMAT"), dev.join("kubeconfig"), compose.join("operator/operator.crt")] {
            write(&file, "");
        }
        let stopped = choose(None, &defaults).unwrap().unwrap();
        assert!(open(&stopped).err().unwrap().to_string().contains("kuorum-data is not running"));

        fs::create_dir(compose.join("operator/sockets")).unwrap();
        let _proxy = UnixListener::bind(compose.join("operator/sockets/store-2.sock")).unwrap();
        assert_eq!(choose(Some(root.path().into()), &defaults).unwrap().as_ref(), Some(compose));
        assert_eq!(choose(Some(dev.clone()), &defaults).unwrap().as_ref(), Some(dev), "never another cluster");

        let member = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("https://{}", member.local_addr().unwrap());
        write(&processes.join("pki/store/ca.crt"), "");
        write(&processes.join(ENDPOINTS_FILE), &endpoint);
        assert!(
            choose(None, &defaults)
                .unwrap_err()
                .to_string()
                .contains("choose one with --cluster-dir")
        );
        assert_eq!(open(processes).unwrap().endpoints, [endpoint]);
        let error = open(root.path()).map(drop).unwrap_err().to_string();
        assert!(error.contains("is not a directory of"), "{error}");

        fs::set_permissions(processes, fs::Permissions::from_mode(0o1777)).unwrap();
        assert!(open(processes).err().unwrap().to_string().contains("every user can write"));
    }
}
