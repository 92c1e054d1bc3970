//! The Kubernetes values that injection writes. Unlike the types of `k8s_openapi`, they borrow their strings, and can
//! hold a value of the user's without parsing it.

use serde::Serialize;
use serde_json::value::RawValue;

use crate::injection::json::Raw;

/// An item of a list, such as a volume, that the annotation `dkron-ha.io/status` identifies by its name.
pub trait Named: Serialize {
    fn name(&self) -> &str;
}

/// An item that has been serialized already, because it is the same in many pods.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct Serialized {
    #[serde(skip)]
    pub name: &'static str,
    pub json: Box<RawValue>,
}

impl Named for &Serialized {
    fn name(&self) -> &str {
        self.name
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct EnvEntry<'a> {
    pub name: &'a str,
    #[serde(flatten)]
    pub source: EnvSource<'a>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum EnvSource<'a> {
    Value(&'a str),
    ValueFrom(ValueFrom<'a>),
    /// The `valueFrom` of one of the user's variables.
    #[serde(rename = "valueFrom")]
    Copied(Raw<'a>),
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ValueFrom<'a> {
    FieldRef(FieldRef),
    SecretKeyRef { name: &'a str, key: &'a str },
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FieldRef {
    api_version: &'static str,
    field_path: &'static str,
}

impl<'a> EnvEntry<'a> {
    pub const fn value(name: &'a str, value: &'a str) -> Self {
        Self { name, source: EnvSource::Value(value) }
    }

    /// A variable that holds a field of the pod, such as `status.podIP`.
    pub const fn pod_field(name: &'a str, field_path: &'static str) -> Self {
        Self { name, source: EnvSource::ValueFrom(ValueFrom::FieldRef(FieldRef { api_version: "v1", field_path })) }
    }
}

impl Named for EnvEntry<'_> {
    fn name(&self) -> &str {
        self.name
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Mount {
    pub name: &'static str,
    #[serde(rename = "mountPath")]
    pub path: &'static str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

impl Named for Mount {
    fn name(&self) -> &str {
        self.name
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct HttpGet {
    pub path: &'static str,
    pub port: u16,
}
