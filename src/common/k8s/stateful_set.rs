//! Reads a StatefulSet, with Kubernetes' defaults for the fields that are not set.

use std::ops::Range;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::metadata::MetadataExt as _;
use crate::common::names::{annotation, label};

pub trait StatefulSetExt {
    fn template_metadata(&self) -> Option<&ObjectMeta>;

    /// The name of the Service that gives the pods their DNS names.
    fn headless_service(&self) -> &str;

    /// The ordinals of the pods that should exist.
    fn ordinals(&self) -> Range<u32>;

    /// The revision of the current pod template.
    fn update_revision(&self) -> Option<&str>;

    /// Whether Kubernetes leaves the pods as they are when the template changes.
    fn is_on_delete(&self) -> bool;

    /// A quick test that nearly all other StatefulSets fail. The API server sends none that fails it to the webhook.
    fn mentions_dkron(&self) -> bool;
}

impl StatefulSetExt for StatefulSet {
    fn template_metadata(&self) -> Option<&ObjectMeta> {
        self.spec.as_ref()?.template.metadata.as_ref()
    }

    fn headless_service(&self) -> &str {
        let named = self.spec.as_ref().and_then(|spec| spec.service_name.as_deref()).filter(|name| !name.is_empty());
        named.or_else(|| self.template_metadata()?.annotation(annotation::SERVICE)).unwrap_or(self.metadata.name())
    }

    fn ordinals(&self) -> Range<u32> {
        let non_negative = |number: i32| u32::try_from(number).unwrap_or(0);
        let spec = self.spec.as_ref();
        let start = non_negative(spec.and_then(|spec| spec.ordinals.as_ref()?.start).unwrap_or(0));
        start..start + non_negative(spec.and_then(|spec| spec.replicas).unwrap_or(1))
    }

    fn update_revision(&self) -> Option<&str> {
        self.status.as_ref()?.update_revision.as_deref()
    }

    fn is_on_delete(&self) -> bool {
        self.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref()?.type_.as_deref()) == Some("OnDelete")
    }

    fn mentions_dkron(&self) -> bool {
        let labels =
            [self.metadata.label(label::INJECT), self.template_metadata().and_then(|it| it.label(label::INJECT))];
        let containers = self.spec.iter().flat_map(|spec| &spec.template.spec).flat_map(|pod| &pod.containers);
        let mut words = containers.flat_map(|it| it.image.iter().chain(it.command.iter().chain(&it.args).flatten()));
        labels.contains(&Some("true")) || words.any(|word| word.contains("dkron"))
    }
}
