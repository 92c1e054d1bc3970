//! INITIAL_CLUSTER_SIZE: how many servers the first bootstrap waits for.

use super::container::Container;
use super::said::{By, Said};
use super::verdict::Rejection;
use crate::common::config::options::{cluster_size, is_cluster_size};
use crate::common::diagnostics;
use crate::common::names::env;
use crate::injection::json::Pointer;

/// All that speaks for a size.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sizes {
    /// The annotation, written by the user or frozen by the StatefulSet pass.
    pub annotation: Option<u32>,
    /// `INITIAL_CLUSTER_SIZE` as the user wrote it; a value from elsewhere is not known here.
    pub variable: Option<u32>,
    /// `--bootstrap-expect`; 0 is dkron's own default and asks for nothing.
    pub expect: Option<u32>,
    /// The server-wide default.
    pub default: Option<u32>,
    /// `spec.replicas` of a set. 0 is no size.
    pub replicas: Option<u32>,
}

impl Sizes {
    /// With what the container says.
    ///
    /// # Errors
    /// A [`Rejection`] for a number that is none.
    pub fn read(self, container: &Container<'_>) -> Result<Self, Rejection> {
        let number = |text: Option<String>, path: fn(&Pointer) -> Pointer, what: &str| {
            text.map(|text| cluster_size(&text).ok_or_else(|| malformed(path(&container.path), what, &text)))
                .transpose()
        };
        let variable = container.value(container.variable(env::INITIAL_CLUSTER_SIZE)).value;
        let variable = number(variable, |at| at.key("env"), env::INITIAL_CLUSTER_SIZE)?;
        // Where another one counts, nobody reads the flag.
        let asked = self.annotation.or(variable).is_none();
        let expect = container.setting("bootstrap-expect").value.filter(|text| asked && text != "0");
        let expect = number(expect, Pointer::clone, "--bootstrap-expect")?;
        Ok(Self { variable, expect, ..self })
    }

    /// Annotation, the user's variable, the user's `--bootstrap-expect`, the server-wide default, `replicas`. Without a value for a set of 0
    /// replicas, whose live number counts later.
    pub fn chosen(&self) -> Said<u32> {
        // dkron would elect before all are there.
        let expect = self.expect.filter(|expect| self.replicas.is_none_or(|replicas| *expect >= replicas));
        let default = self.default.filter(|_| self.expect.is_none());
        let all = [
            (self.annotation, By::Annotation),
            (self.variable, By::Variable),
            (expect, By::CommandLine),
            (default, By::Annotation),
            (self.replicas, By::Replicas),
        ];
        let said = all.into_iter().find_map(|(number, by)| Some(Said::is(number?, by)));
        said.unwrap_or(Said::unseen(By::Replicas))
    }

    /// Refuses a set of more servers than a cluster can have.
    ///
    /// # Errors
    /// A [`Rejection`] of `spec.replicas`.
    pub fn fits(&self) -> Result<(), Rejection> {
        match self.chosen().value.filter(|size| self.replicas.is_some() && !is_cluster_size(*size)) {
            Some(size) => Err(malformed(Pointer::of("/spec/replicas"), "the number of servers", &size.to_string())),
            None => Ok(()),
        }
    }
}

fn malformed(path: Pointer, what: &str, text: &str) -> Rejection {
    Rejection {
        code: diagnostics::MALFORMED_SIZE,
        path,
        problem: format!("{what} is {text:?}"),
        fix: "give a whole number from 1 to 99".into(),
    }
}
