//! Determines dkron's major version from the output of `dkron version`.

use crate::wrapper::server::DkronVersion;

/// The start of the line that contains the version in the output of `dkron version`. That is not always the first line,
/// because dkron 3 first logs that it found no configuration file.
const VERSION_PREFIX: &str = "Version:";

/// Parses the output of `dkron version`.
///
/// A build without a version number, or output that cannot be parsed, counts as dkron 4, because the workarounds for
/// dkron 3 would harm dkron 4.
pub fn parse_generation(output: &str) -> DkronVersion {
    let version = output.lines().find_map(|line| line.trim().strip_prefix(VERSION_PREFIX));
    let number = version.map(|version| version.trim().trim_start_matches('v'));
    let major = number.and_then(|number| number.split('.').next()?.parse::<u32>().ok());
    if major.is_some_and(|major| major < 4) { DkronVersion::V3 } else { DkronVersion::V4 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_the_major_version_and_defaults_to_dkron_4() {
        let output = |version: &str| {
            format!(
                "time=\"2026-01-02T03:04:05Z\" level=info msg=\"No valid config found: Applying default values.\"\n\
                 Name: Dkron\nVersion: {version}\nCodename: Devel\nAgent Protocol: 5 (Understands back to: 2)\n"
            )
        };
        for version in ["3.2.7", "v3.1.10", "2.0.6", "3.3.0-beta1", "3"] {
            assert_eq!(parse_generation(&output(version)), DkronVersion::V3, "{version}");
        }
        for version in ["4.0.9", "4.1.2", "v4.0.0-beta6", "10.0.0", "devel", ""] {
            assert_eq!(parse_generation(&output(version)), DkronVersion::V4, "{version}");
        }
        for output in ["", "Name: Dkron\n", "dkron: not found\n", "Version 3.2.7\n"] {
            assert_eq!(parse_generation(output), DkronVersion::V4, "{output}");
        }
    }
}
