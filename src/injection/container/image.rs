//! Recognises dkron images by their reference, and knows where the official ones keep the dkron binary.

/// The repository of the official images on Docker Hub, in all its spellings.
const OFFICIAL_REPOSITORIES: [&str; 3] = ["dkron/dkron", "docker.io/dkron/dkron", "index.docker.io/dkron/dkron"];

/// The dkron binary in official images since 3.2.
const BINARY_SINCE_3_2: &str = "/usr/local/bin/dkron";

/// The dkron binary in official images from 2.0 to 3.1.
const BINARY_BEFORE_3_2: &str = "/opt/local/dkron/dkron";

/// Whether the last path segment of the image is `dkron` or `dkron-pro`, with any registry, tag or digest.
pub fn is_dkron(image: &str) -> bool {
    let (repository, _) = split_reference(image);
    ends_with_segments(repository, "dkron") || ends_with_segments(repository, "dkron-pro")
}

/// Whether a segment of the image's path is `dkron-pro`, alone or followed by a separator, as in `dkron-pro-custom`.
pub fn is_pro(image: &str) -> bool {
    let (repository, _) = split_reference(image);
    // As for Docker, the first of several segments is a registry if it has a dot or a port.
    let path =
        repository.split_once('/').filter(|(host, _)| host.contains(['.', ':'])).map_or(repository, |(_, path)| path);
    let mut suffixes = path.split('/').filter_map(|segment| segment.strip_prefix("dkron-pro"));
    suffixes.any(|suffix| suffix.is_empty() || suffix.starts_with(['-', '_', '.']))
}

fn ends_with_segments(repository: &str, segments: &str) -> bool {
    repository.strip_suffix(segments).is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('/'))
}

/// Whether the last path segment of the image contains `dkron`.
pub fn name_contains_dkron(image: &str) -> bool {
    let (repository, _) = split_reference(image);
    repository.rsplit('/').next().is_some_and(|name| name.contains("dkron"))
}

/// Whether the image comes from the dkron project, and so has no entry point but dkron. A mirror's name does not show that,
/// because a team can push its own build under the same name, so `mirrors` has to declare it.
pub fn is_official(image: &str, mirrors: Option<&str>) -> bool {
    let (repository, _) = split_reference(image);
    mirrors.is_some_and(|mirrors| mirrors.split(',').any(|mirror| split_reference(mirror).0 == repository))
        || repository == "registry.gitlab.com/distribworks/dkron-pro"
        || OFFICIAL_REPOSITORIES.contains(&repository.strip_suffix("-pro").unwrap_or(repository))
}

/// Returns the path of the dkron binary in an official image with a version tag, as given in dkron's Dockerfiles.
///
/// Returns `None` for mirrors, derived images, digests and tags such as `latest`, whose layout is not certain. The
/// wrapper then searches for the binary at run time.
pub fn known_binary_path(image: &str) -> Option<&'static str> {
    let (repository, tag) = split_reference(image);
    if !OFFICIAL_REPOSITORIES.contains(&repository) {
        return None;
    }
    let mut version = tag?.trim_start_matches('v').split(['.', '-']).map(|part| part.parse::<u32>().ok());
    let major = version.next()??;
    let minor = version.next().flatten();
    match (major, minor) {
        (4.., _) | (3, Some(2..)) => Some(BINARY_SINCE_3_2),
        (2, _) | (3, Some(0 | 1)) => Some(BINARY_BEFORE_3_2),
        _ => None,
    }
}

/// Returns the image's working directory: the directory of the binary in official images before 3.2, and otherwise `/`.
pub fn working_directory(image: &str) -> &'static str {
    match known_binary_path(image) {
        Some(BINARY_BEFORE_3_2) => "/opt/local/dkron",
        _ => "/",
    }
}

/// Splits an image reference into its repository and tag.
///
/// Returns no tag if there is a digest, because the digest alone decides which image is pulled.
fn split_reference(image: &str) -> (&str, Option<&str>) {
    let (name, digest) = image.split_once('@').map_or((image, None), |(name, digest)| (name, Some(digest)));
    // A colon before the last slash introduces the registry's port, and not a tag.
    match name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        Some((repository, tag)) => (repository, digest.is_none().then_some(tag)),
        None => (name, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_dkron_by_the_last_path_segment() {
        let dkron_images = [
            "dkron/dkron",
            "dkron",
            "dkron:4",
            "registry:5000/dkron/dkron:v4.0.9",
            "registry.example/mirror/dkron@sha256:0123",
            "registry.gitlab.com/distribworks/dkron-pro:4.0.0-beta5",
        ];
        let other_images =
            ["dkron/dashboard", "registry/dkron/exporter:1", "mydkron", "dkron-ha:0.1", "dkron-proxy", ""];
        for image in dkron_images {
            assert!(is_dkron(image), "{image}");
        }
        for image in other_images {
            assert!(!is_dkron(image), "{image}");
        }
    }

    #[test]
    fn knows_the_binary_path_only_for_official_version_tags() {
        let cases = [
            ("dkron/dkron:4.0.9", Some("/usr/local/bin/dkron")),
            ("docker.io/dkron/dkron:v4.0.0-beta6-light", Some("/usr/local/bin/dkron")),
            ("dkron/dkron:4", Some("/usr/local/bin/dkron")),
            ("dkron/dkron:3.2.7", Some("/usr/local/bin/dkron")),
            ("dkron/dkron:v3.1.8", Some("/opt/local/dkron/dkron")),
            ("dkron/dkron:v2.0.4", Some("/opt/local/dkron/dkron")),
            ("dkron/dkron:3", None),
            ("dkron/dkron:latest", None),
            ("dkron/dkron", None),
            ("dkron/dkron:4.0.9@sha256:00", None),
            ("mirror.example/dkron/dkron:4.0.9", None),
            ("dkron/dkron:v0.11.0", None),
        ];
        for (image, path) in cases {
            assert_eq!(known_binary_path(image), path, "{image}");
        }
    }
}
