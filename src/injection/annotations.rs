//! The `dkron-ha.io/` annotations of an object, read strictly.

use super::verdict::{Rejection, shortened};
use crate::common::config::options::{NotAllowed, Options, TABLE};
use crate::common::diagnostics;
use crate::common::names::{DOMAIN, annotation};
use crate::injection::json::{Map, Pointer};

/// Annotations that dkron-ha writes and nobody sets.
const OWN: [&str; 4] = [annotation::STATUS, annotation::FORMED, annotation::ORDINALS_START, annotation::ROLLOUT_STATUS];

/// What the annotations of an object say.
#[derive(Debug)]
pub struct Annotations {
    /// Every option that could be read.
    pub options: Options,
    /// The first annotation that could not: unknown, or malformed.
    pub fault: Option<Rejection>,
}

impl Annotations {
    /// Reads all options. `at` is where the object stands.
    pub fn of(annotations: &Map<'_>, at: &Pointer) -> Self {
        let path = |key| at.key("metadata").key("annotations").key(key);
        let mut said = Self { options: Options::default(), fault: None };
        for (key, text) in annotations.iter() {
            let Some(name) = key.strip_prefix(DOMAIN).and_then(|rest| rest.strip_prefix('/')) else { continue };
            if OWN.contains(&key) {
                continue;
            }
            let Some(row) = TABLE.iter().find(|row| row.name == name) else {
                said.fault.get_or_insert_with(|| unknown(path(key), name));
                continue;
            };
            if let Err(allowed) = row.read(&mut said.options, text) {
                said.fault.get_or_insert_with(|| malformed(path(key), text, &allowed));
            }
        }
        said
    }
}

fn malformed(path: Pointer, text: &str, allowed: &NotAllowed) -> Rejection {
    Rejection {
        code: diagnostics::MALFORMED_ANNOTATION,
        path,
        problem: format!("{:?} is not allowed", shortened(text, 60)),
        fix: allowed.to_string(),
    }
}

fn unknown(path: Pointer, name: &str) -> Rejection {
    let close = |known: &&str| strsim::damerau_levenshtein(known, name) <= 1 + known.len() / 3;
    // Comparing takes room for each pair of letters, and names may have any length.
    let known = TABLE.iter().map(|row| row.name).filter(|known| name.len() <= 2 * known.len());
    let near = known.min_by_key(|known| strsim::damerau_levenshtein(known, name)).filter(close);
    let fix = match near {
        _ if ["inject", "injection"].contains(&name) => "this is a label: write it into labels".into(),
        Some(known) => format!("did you mean {DOMAIN}/{known}?"),
        None => format!("known: {}", TABLE.iter().map(|row| row.name).collect::<Vec<_>>().join(", ")),
    };
    Rejection { code: diagnostics::UNKNOWN_ANNOTATION, path, problem: "no such annotation".into(), fix }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::config::options::Role;

    fn reading(text: &str) -> Result<Options, Rejection> {
        let Annotations { options, fault } = Annotations::of(&serde_json::from_str(text).unwrap(), &Pointer::root());
        fault.map_or(Ok(options), Err)
    }

    #[test]
    fn others_annotations_are_nobodys_business() {
        let options =
            reading(r#"{"a/b":"c","dkron-ha.iox/role":"x","dkron-ha.io/role":"agent","dkron-ha.io/status":"{"}"#);
        assert_eq!(options.unwrap().role, Some(Role::Agent));
    }

    #[test]
    fn a_slip_of_the_pen_is_answered_with_the_nearest_name() {
        let rejection = reading(r#"{"dkron-ha.io/initial-clustersize":"3"}"#).unwrap_err();
        assert_eq!(rejection.code, diagnostics::UNKNOWN_ANNOTATION);
        assert_eq!(rejection.fix, "did you mean dkron-ha.io/initial-cluster-size?");
        assert_eq!(rejection.path.as_str(), "/metadata/annotations/dkron-ha.io~1initial-clustersize");
        assert!(reading(r#"{"dkron-ha.io/quite-something-else":""}"#).unwrap_err().fix.starts_with("known: container"));
    }

    #[test]
    fn a_malformed_value_is_answered_with_what_is_allowed() {
        let rejection = reading(r#"{"dkron-ha.io/role":"leader"}"#).unwrap_err();
        assert_eq!(rejection.code, diagnostics::MALFORMED_ANNOTATION);
        assert_eq!(rejection.fix, "allowed: server | agent");
    }
}
