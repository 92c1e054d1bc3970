//! Parses the `dkron-ha.io/` annotations of an object. Unknown names and invalid values are errors.

use crate::common::config::options::{InvalidOptionValue, Options, TABLE};
use crate::common::diagnostics;
use crate::common::names::{DOMAIN, annotation};
use crate::common::text::leading_name;
use crate::injection::json::{Pointer, StringMap};
use crate::injection::verdict::{Rejection, truncate};

/// Annotations that only dkron-ha writes. Users cannot configure anything with them.
const INTERNAL_ANNOTATIONS: [&str; 4] =
    [annotation::STATUS, annotation::FORMED, annotation::ORDINALS_START, annotation::ROLLOUT_STATUS];

/// The options that an object sets through annotations.
#[derive(Debug)]
pub struct Annotations {
    /// The options from all valid annotations.
    pub options: Options,
    /// The rejection for the first annotation that is unknown or has an invalid value.
    pub error: Option<Rejection>,
}

impl Annotations {
    /// Parses the annotations of the object at `object_path`.
    pub fn parse(annotations: &StringMap<'_>, object_path: &Pointer) -> Self {
        let path_of = |key| object_path.key("metadata").key("annotations").key(key);
        let mut options = Options::default();
        let mut error = None;
        for (key, value) in annotations.iter() {
            let Some(name) = key.strip_prefix(DOMAIN).and_then(|rest| rest.strip_prefix('/')) else { continue };
            if INTERNAL_ANNOTATIONS.contains(&key) {
                continue;
            }
            let Some(option) = TABLE.iter().find(|option| option.name == name) else {
                error.get_or_insert_with(|| unknown_annotation(path_of(key), name));
                continue;
            };
            if let Err(cause) = option.parse_into(&mut options, value) {
                error.get_or_insert_with(|| invalid_value(path_of(key), value, &cause));
            }
        }
        Self { options, error }
    }
}

fn invalid_value(path: Pointer, value: &str, cause: &InvalidOptionValue) -> Rejection {
    Rejection {
        code: diagnostics::MALFORMED_ANNOTATION,
        path,
        problem: format!("invalid value {:?}", truncate(&leading_name(value), 60)),
        fix: cause.to_string(),
    }
}

fn unknown_annotation(path: Pointer, name: &str) -> Rejection {
    let known_names = || TABLE.iter().map(|option| option.name);
    let fix = match crate::common::text::closest_name(name, known_names()) {
        _ if ["inject", "injection"].contains(&name) => "this is a label, so move it to metadata.labels".into(),
        Some(known) => format!("did you mean {DOMAIN}/{known}?"),
        None => format!("valid names: {}", known_names().collect::<Vec<_>>().join(", ")),
    };
    Rejection { code: diagnostics::UNKNOWN_ANNOTATION, path, problem: "unknown annotation".into(), fix }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::config::options::Role;

    fn parse(json: &str) -> Result<Options, Rejection> {
        let Annotations { options, error } = Annotations::parse(&serde_json::from_str(json).unwrap(), &Pointer::root());
        error.map_or(Ok(options), Err)
    }

    #[test]
    fn ignores_annotations_that_are_not_options() {
        let options =
            parse(r#"{"a/b":"c","dkron-ha.iox/role":"x","dkron-ha.io/role":"agent","dkron-ha.io/status":"{"}"#);
        assert_eq!(options.unwrap().role, Some(Role::Agent));
    }

    #[test]
    fn suggests_the_closest_name_for_a_typo() {
        let rejection = parse(r#"{"dkron-ha.io/initial-clustersize":"3"}"#).unwrap_err();
        assert_eq!(rejection.code, diagnostics::UNKNOWN_ANNOTATION);
        assert_eq!(rejection.fix, "did you mean dkron-ha.io/initial-cluster-size?");
        assert_eq!(rejection.path.as_str(), "/metadata/annotations/dkron-ha.io~1initial-clustersize");
        let rejection = parse(r#"{"dkron-ha.io/quite-something-else":""}"#).unwrap_err();
        assert!(rejection.fix.starts_with("valid names: container"));
    }

    #[test]
    fn lists_the_allowed_values_for_an_invalid_value() {
        let rejection = parse(r#"{"dkron-ha.io/role":"leader"}"#).unwrap_err();
        assert_eq!(rejection.code, diagnostics::MALFORMED_ANNOTATION);
        assert_eq!(rejection.fix, "allowed: server | agent");
    }
}
