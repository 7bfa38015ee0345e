//! The memory that the system grants this process.

use std::fs;
use std::path::Path;

use crate::node::history::SizeLimit;

/// The bytes of memory for a value of `--max-memory`; `None` if there is no limit, or the system reports none.
pub fn memory_limit(option: SizeLimit) -> Option<u64> {
    match option {
        SizeLimit::Auto => system_limit(Path::new("/")),
        SizeLimit::Bytes(bytes) => Some(bytes),
        SizeLimit::Off => None,
    }
}

/// The least of the machine's memory and the limits of the process's cgroups and their ancestors.
fn system_limit(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let mut limits = Vec::new();
    for line in read(&root.join("proc/self/cgroup")).lines() {
        let (mount, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        // In a container, the mount is the cgroup itself, even if the path names it as the host does.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let text = read(&root.join(mount).join(group).join(file));
            limits.extend(text.trim().parse::<u64>().ok());
        }
    }
    let machine = read(&root.join("proc/meminfo"));
    let total = machine.lines().find_map(|it| it.strip_prefix("MemTotal:"));
    let kib = total.and_then(|it| it.trim_end_matches("kB").trim().parse::<u64>().ok());
    limits.into_iter().chain(kib.map(|kib| kib * 1024)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("proc/meminfo", "MemTotal:   8192 kB\nMemFree:   1 kB\n");

    fn limit_with(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        system_limit(root.path())
    }

    #[test]
    fn lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let files = [
            MACHINE,
            ("proc/self/cgroup", "0::/pods/pod/app\n"),
            ("sys/fs/cgroup/pods/pod/app/memory.max", "max\n"),
            ("sys/fs/cgroup/pods/pod/memory.max", "2000\n"),
            ("sys/fs/cgroup/pods/memory.max", "3000\n"),
        ];
        assert_eq!(limit_with(&files), Some(2000));
    }

    #[test]
    fn container_finds_its_limit_at_the_mount() {
        for (cgroup, file) in [
            ("0::/\n", "sys/fs/cgroup/memory.max"),
            (
                "5:cpu:/docker/a\n4:memory:/docker/a\n",
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
            ),
        ] {
            let files = [MACHINE, ("proc/self/cgroup", cgroup), (file, "2000\n")];
            assert_eq!(limit_with(&files), Some(2000), "{cgroup}");
        }
    }

    #[test]
    fn machines_memory_applies_without_a_cgroup_limit() {
        let unlimited = "9223372036854771712\n";
        let files = [
            MACHINE,
            ("proc/self/cgroup", "4:memory:/\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", unlimited),
        ];
        assert_eq!(limit_with(&files), Some(8 << 20));
        assert_eq!(limit_with(&[]), None);
    }
}
