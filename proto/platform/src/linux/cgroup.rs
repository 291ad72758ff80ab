//! Reads the memory limit of this process from cgroup v1 or v2.

use std::fs;
use std::path::Path;

/// Returns the limit in bytes. Cgroup v1 reports a page-aligned `i64::MAX` if there is none.
pub fn cgroup_memory_limit() -> Option<u64> {
    lowest_limit(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// Returns the lowest limit of the cgroups in `membership` (the text of `/proc/self/cgroup`) and their ancestors. In a
/// container, only the last ancestor may exist: its own cgroup is mounted as the root.
fn lowest_limit(mount: &Path, membership: &str) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[&str]) = match controllers {
            // Above `memory.high`, the kernel throttles the process.
            "" => (mount.to_owned(), &["memory.max", "memory.high"]),
            "memory" => (mount.join("memory"), &["memory.limit_in_bytes"]),
            _ => return None,
        };

        let cgroups = Path::new(path.trim_start_matches('/')).ancestors();
        let paths = cgroups.flat_map(|cgroup| files.iter().map(move |file| cgroup.join(file)));
        paths
            .filter_map(|path| fs::read_to_string(root.join(path)).ok()?.trim().parse::<u64>().ok())
            .min()
    };
    membership.lines().filter_map(of_line).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pods/memory.max", "2000\n"),
            ("pods/a/memory.max", "max\n"),
            ("pods/b/memory.max", "1000\n"),
            ("pods/b/memory.high", "max\n"),
            ("pods/c/memory.high", "500\n"),
            ("free/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "3000\n"),
        ] {
            let path = mount.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, limit).unwrap();
        }

        for (membership, expected) in [
            ("0::/pods/a\n", Some(2000)),
            ("0::/pods/b\n", Some(1000)),
            ("0::/pods/c\n", Some(500)),
            ("0::/free\n", None),
            ("5:cpu:/pods/b\n4:memory:/docker/1234\n0::/\n", Some(3000)),
            ("", None),
        ] {
            assert_eq!(lowest_limit(mount.path(), membership), expected, "{membership}");
        }
    }
}
