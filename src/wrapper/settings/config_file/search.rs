//! Reproduces dkron's search for its configuration file. The caller checks which files exist. Does no I/O.

use std::path::{Path, PathBuf};

use super::format::EXTENSIONS;

/// The name of the configuration file, without its extension.
const FILE_STEM: &str = "dkron";

/// The first directory that dkron searches. dkron also looks for plugins here if it finds no configuration file.
pub const SYSTEM_CONFIG_DIR: &str = "/etc/dkron";

/// The file that dkron uses if it is started without `--config`.
///
/// `home` is the value of `$HOME`. `is_file` returns whether a path exists and is not a directory.
pub fn find_config_file(home: Option<&str>, is_file: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let user_config_dir = [home.unwrap_or_default(), "/.dkron"].concat();
    [SYSTEM_CONFIG_DIR, &user_config_dir, "config"].iter().find_map(|directory| {
        EXTENSIONS
            .iter()
            .map(|extension| Path::new(directory).join(FILE_STEM).with_extension(extension))
            .find(|path| is_file(path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_by_directory_first_and_then_by_extension() {
        // Each case lists the files that exist, and the one that the search should find.
        let cases: [(&[&str], Option<&str>); 7] = [
            (&[], None),
            (&["config/dkron.ini"], Some("config/dkron.ini")),
            (&["config/dkron.json", "/home/d/.dkron/dkron.env"], Some("/home/d/.dkron/dkron.env")),
            (&["/home/d/.dkron/dkron.json", "/etc/dkron/dkron.hcl"], Some("/etc/dkron/dkron.hcl")),
            (&["/etc/dkron/dkron.yml", "/etc/dkron/dkron.yaml"], Some("/etc/dkron/dkron.yaml")),
            (&["/etc/dkron/dkron.yaml", "/etc/dkron/dkron.json"], Some("/etc/dkron/dkron.json")),
            (&["/etc/dkron/dkron", "dkron.yml", "/etc/dkron.yml", "/etc/dkron/dkron.YML"], None),
        ];
        for (files, expected) in cases {
            let found = find_config_file(Some("/home/d"), |path| files.iter().any(|file| Path::new(file) == path));
            assert_eq!(found.as_deref(), expected.map(Path::new), "{files:?}");
        }
        let found_without_home = find_config_file(None, |path| path == Path::new("/.dkron/dkron.yml"));
        assert_eq!(found_without_home, Some("/.dkron/dkron.yml".into()));
    }
}
