//! Finds the time zone files that dkron uses, in the way that Go does. The rules in dkron's image can differ from any
//! other copy of the database.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use super::proc_fs;

const LOCAL_TIME_FILE: &str = "/etc/localtime";

const DIRECTORIES: [&str; 4] =
    ["/usr/share/zoneinfo", "/usr/share/lib/zoneinfo", "/usr/lib/locale/TZ", "/etc/zoneinfo"];

/// The largest file of the time zone database has 4 KB.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// Reads the file of a zone that a job names. The empty name stands for the local zone. Returns `None` if there is no
/// such file, in which case dkron rejects the job, or takes UTC as its local zone.
///
/// # Errors
/// Fails if a file exists, but cannot be read.
pub fn read(name: &str) -> io::Result<Option<Vec<u8>>> {
    let variable = |name| proc_fs::dkron_variable(name).or_else(|| std::env::var(name).ok());
    let paths = if name.is_empty() { local_paths(variable("TZ")) } else { named_paths(name, variable("ZONEINFO")) };
    paths.iter().find_map(|path| read_file(path).transpose()).transpose()
}

fn local_paths(tz: Option<String>) -> Vec<PathBuf> {
    let tz = tz.unwrap_or_else(|| LOCAL_TIME_FILE.into());
    match tz.strip_prefix(':').unwrap_or(&tz) {
        "" | "UTC" => Vec::new(),
        path if path.starts_with('/') => vec![path.into()],
        name => named_paths(name, None),
    }
}

fn named_paths(name: &str, first_directory: Option<String>) -> Vec<PathBuf> {
    if name.starts_with('/') || name.contains("..") {
        return Vec::new();
    }
    let directories = first_directory.into_iter().filter(|path| !path.is_empty()).chain(DIRECTORIES.map(String::from));
    directories.map(|directory| Path::new(&directory).join(name)).collect()
}

/// Returns `None` for anything but a time zone file (RFC 8536), so that no other file can be read through the wrapper.
fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    if !path.is_file() {
        return Ok(None);
    }
    let mut contents = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut contents)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(contents.starts_with(b"TZif").then_some(contents)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_zone_comes_from_the_variable_or_else_from_the_file() {
        let first = |tz: Option<&str>| local_paths(tz.map(String::from)).into_iter().next();
        assert_eq!(first(None), Some(LOCAL_TIME_FILE.into()));
        assert_eq!(first(Some(":Europe/Berlin")), Some("/usr/share/zoneinfo/Europe/Berlin".into()));
        assert_eq!(first(Some("/zones/home")), Some("/zones/home".into()));
        assert_eq!([first(Some("")), first(Some("UTC"))], [None, None]);
    }

    #[test]
    fn a_name_stays_within_the_directories_of_the_database() {
        assert_eq!(named_paths("Asia/Tokyo", Some("/zones".into()))[0], Path::new("/zones/Asia/Tokyo"));
        assert!(["/etc/localtime", "../../../etc/localtime"].iter().all(|name| named_paths(name, None).is_empty()));
    }

    #[test]
    fn reads_only_time_zone_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let read = |name, contents: &str| {
            std::fs::write(directory.path().join(name), contents).expect("a file");
            read_file(&directory.path().join(name)).expect("no error")
        };
        assert_eq!(read("zone", "TZif2"), Some(b"TZif2".to_vec()));
        assert_eq!(read("token", "secret"), None);
        for path in [directory.path(), &directory.path().join("missing"), Path::new("a\0b")] {
            assert_eq!(read_file(path).expect("no error"), None);
        }
    }
}
