//! Lists objects for one reconcile, and limits the memory of those that it keeps. The controller shares its process
//! with the webhook, so without that limit one namespace could stop admission for all others.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, NamespaceResourceScope};
use kube::api::ListParams;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;

use super::failure::Failure;
use super::observed::has_managed_label;
use crate::common::k8s::list::named;
use crate::common::k8s::list::{self, MAX_OBJECT_BYTES, Measured};
use crate::common::k8s::metadata::find_by_name;

/// The limit for all objects that one reconcile keeps. An object that was too large to be parsed completely exceeds it
/// alone, so no plan is made from an incomplete one.
const MAX_NAMESPACE_BYTES: usize = MAX_OBJECT_BYTES;

#[derive(Debug)]
pub enum ReadError {
    Failed(Failure),
    /// The namespace exceeds the limit. The text says which objects were being read, and what to do.
    TooLarge(String),
}

/// Why one list has stopped.
enum ListError {
    Api(kube::Error),
    TooLarge,
}

impl From<kube::Error> for ListError {
    fn from(error: kube::Error) -> Self {
        Self::Api(error)
    }
}

/// Reads the objects of one namespace, and adds up the memory of all those that it has returned.
pub struct Reader<'a> {
    client: &'a Client,
    namespace: &'a str,
    kept_bytes: usize,
}

impl<'a> Reader<'a> {
    pub fn new(client: &'a Client, namespace: &'a str) -> Self {
        Self { client, namespace, kept_bytes: 0 }
    }

    /// Reads the object `name`, unless `objects` has it already, and adds it if it exists.
    pub async fn add_if_missing<K>(&mut self, objects: &mut Vec<K>, name: &str) -> Result<(), ReadError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Metadata<Ty = ObjectMeta>
            + Clone
            + DeserializeOwned,
    {
        if find_by_name(objects, name).is_none() {
            objects.extend(self.list(&named(name), |_| true).await?);
        }
        Ok(())
    }

    /// Returns those of the namespace's selected objects for which `is_needed` returns true.
    pub async fn list<K>(
        &mut self,
        selection: &ListParams,
        mut is_needed: impl FnMut(&mut K) -> bool,
    ) -> Result<Vec<K>, ReadError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + DeserializeOwned,
    {
        let api = &Api::namespaced(self.client.clone(), self.namespace);
        let mut kept = Vec::new();
        let keep_if_needed = |Measured::<K> { mut object, bytes }| {
            // The managed fields are only needed on the controller's own objects, where they show whether a user has
            // taken one over.
            if !has_managed_label(&object) {
                object.meta_mut().managed_fields = None;
            }
            if is_needed(&mut object) {
                self.kept_bytes += bytes;
                kept.push(object);
            }
            if self.kept_bytes > MAX_NAMESPACE_BYTES { Err(ListError::TooLarge) } else { Ok(()) }
        };
        let plural = K::plural(&());
        match list::for_each(api, selection, keep_if_needed).await {
            Ok(_) => Ok(kept),
            Err(ListError::Api(error)) => Err(ReadError::Failed(Failure::new(format!("list {plural}"), &error))),
            Err(ListError::TooLarge) => Err(ReadError::TooLarge(format!(
                "they exceed {} MiB with the {plural}; make them smaller, or move some clusters to another namespace",
                MAX_NAMESPACE_BYTES >> 20
            ))),
        }
    }
}
