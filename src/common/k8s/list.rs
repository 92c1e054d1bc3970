//! Lists objects one at a time, while the response arrives.
//!
//! A page limits the number of objects and not their size, and the users of a namespace decide both. Reading a list
//! here takes only the memory of its largest object.

use std::io;
use std::time::Duration;

use futures_util::{AsyncBufReadExt as _, TryFutureExt as _};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::ListParams;
use kube::core::Request;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::request::within;
use crate::common::json_array::{ArrayError, JsonArray};

/// Selects one object. Unlike a `get` request, this needs no permission beyond `list`.
pub fn named(name: &str) -> ListParams {
    let escaped = name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    ListParams::default().fields(&format!("metadata.name={escaped}"))
}

/// The [`Measured::bytes`] above which only the metadata and the status of an object are parsed.
pub const MAX_OBJECT_BYTES: usize = 16 << 20;

/// The memory that is counted for each entry of a list in an object, such as a volume or an environment variable. A
/// parsed entry has room for every optional field, so it can be a hundred times larger than its text.
const ENTRY_BYTES: usize = 1 << 10;

/// The number of objects in a page. Pages limit the memory that the API server needs for a response.
const PAGE_SIZE: u32 = 200;

/// The API server ends a list request after 60 s, so a connection that is silent for this long is lost.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(65);

const ITEMS_KEY: &[u8] = br#""items":"#;

/// An object from the API server.
pub struct Measured<K> {
    pub object: K,
    /// An estimate of the memory that the whole object takes.
    pub bytes: usize,
}

/// Parses an object. One that exceeds [`MAX_OBJECT_BYTES`] is left with only its metadata and status.
pub(super) fn parse<K: DeserializeOwned>(json: &RawValue) -> kube::Result<Measured<K>> {
    #[derive(Deserialize, Serialize)]
    struct Outline<'a> {
        #[serde(borrow)]
        metadata: &'a RawValue,
        status: Option<&'a RawValue>,
    }

    let text = json.get();
    let bytes = text.len() + count_list_entries(text.as_bytes()) * ENTRY_BYTES;
    let object = if bytes <= MAX_OBJECT_BYTES {
        serde_json::from_str(text)
    } else {
        let outline = serde_json::from_str(text).and_then(|outline: Outline<'_>| serde_json::to_string(&outline));
        outline.and_then(|outline| serde_json::from_str(&outline))
    };
    Ok(Measured { object: object.map_err(kube::Error::SerdeError)?, bytes })
}

/// Estimates how many objects in compact JSON are entries of a list, without parsing it. Such an object begins with
/// `{"` or `{}`, right after a `[` or a comma.
fn count_list_entries(json: &[u8]) -> usize {
    let starts_entry = |brace: &usize| {
        let follows_separator = matches!(json[..*brace].last(), Some(b'[' | b','));
        follows_separator && matches!(json.get(brace + 1), Some(b'"' | b'}'))
    };
    memchr::memchr_iter(b'{', json).filter(starts_entry).count()
}

/// Calls `visit` with each object that `selection` selects. Returns the `resourceVersion` of the list.
///
/// # Errors
/// Fails if a request fails or goes silent, if its response is not a complete list, or if `visit` fails.
pub async fn for_each<K, E>(
    api: &Api<K>,
    selection: &ListParams,
    mut visit: impl FnMut(Measured<K>) -> Result<(), E>,
) -> Result<String, E>
where
    K: Resource + Clone + DeserializeOwned,
    E: From<kube::Error>,
{
    let collection = Request::new(api.resource_url());
    let request =
        |params: &_| if K::metadata_api() { collection.list_metadata(params) } else { collection.list(params) };
    let params = selection.clone().limit(PAGE_SIZE);
    read_pages(&api.clone().into_client(), request, params, SILENCE_TIMEOUT, |item| visit(parse(item)?)).await
}

/// Like [`for_each`], but leaves the objects unparsed.
///
/// # Errors
/// The same as for [`for_each`].
pub async fn read_pages<E: From<kube::Error>>(
    client: &Client,
    request: impl Fn(&ListParams) -> Result<hyper::Request<Vec<u8>>, kube::core::request::Error>,
    mut params: ListParams,
    silence_timeout: Duration,
    mut visit: impl FnMut(&RawValue) -> Result<(), E>,
) -> Result<String, E> {
    loop {
        let request = request(&params).map_err(kube::Error::BuildRequest)?;
        let mut response = within(silence_timeout, client.request_stream(request)).await?;
        let mut page = Page::default();
        loop {
            let chunk =
                within(silence_timeout, response.fill_buf().map_err(|error| kube::Error::Service(error.into())))
                    .await?;
            let length = chunk.len();
            if length == 0 {
                break;
            }
            page.extend(chunk);
            response.consume_unpin(length);
            while let Some(item) = page.next_item().map_err(malformed)? {
                visit(item)?;
            }
        }
        let metadata = page.finish()?;
        params.continue_token = metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(metadata.resource_version.unwrap_or_default());
        }
    }
}

fn malformed(error: ArrayError) -> kube::Error {
    kube::Error::Service(io::Error::other(error).into())
}

/// A partly received response to a list request, such as `{"metadata":{…},"items":[{…},{…}]}`.
///
/// The items are handed out as they arrive. The text around them is parsed at the end, with `null` in their place.
#[derive(Default)]
struct Page {
    /// The text before the array of items.
    head: Vec<u8>,
    /// `None` until the array starts. A list of metadata without items has `null` in its place.
    items: Option<JsonArray>,
}

impl Page {
    fn extend(&mut self, chunk: &[u8]) {
        if let Some(items) = &mut self.items {
            return items.extend(chunk);
        }
        self.head.extend_from_slice(chunk);
        let Some(start) = memchr::memmem::find(&self.head, ITEMS_KEY).map(|key| key + ITEMS_KEY.len()) else { return };
        if self.head[start..].trim_ascii_start().starts_with(b"[") {
            let mut items = JsonArray::default();
            items.extend(&self.head.split_off(start));
            self.items = Some(items);
        }
    }

    fn next_item(&mut self) -> Result<Option<&RawValue>, ArrayError> {
        self.items.as_mut().map_or(Ok(None), JsonArray::next_item)
    }

    /// Returns the list's metadata. Fails unless the response was complete.
    fn finish(mut self) -> kube::Result<ListMeta> {
        #[derive(Deserialize)]
        struct Envelope {
            metadata: ListMeta,
            /// Accepts only `null`, so that a list whose items were not found is never taken for an empty one.
            #[serde(rename = "items", default)]
            _items: (),
        }

        if let Some(items) = self.items {
            self.head.extend_from_slice(b"null");
            self.head.extend(items.into_remainder().map_err(malformed)?);
        }
        serde_json::from_slice(&self.head).map(|envelope: Envelope| envelope.metadata).map_err(kube::Error::SerdeError)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use axum::body::Body;
    use futures_util::{StreamExt as _, stream};
    use hyper::Response;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;
    use serde_json::value::to_raw_value;

    use super::*;

    /// Returns the items and the `resourceVersion`, separated by spaces.
    fn read(response: &str, chunk_size: usize) -> Option<String> {
        let mut page = Page::default();
        let mut words = Vec::new();
        for chunk in response.as_bytes().chunks(chunk_size) {
            page.extend(chunk);
            while let Some(item) = page.next_item().ok()? {
                words.push(item.get().to_owned());
            }
        }
        words.extend(page.finish().ok()?.resource_version);
        Some(words.join(" "))
    }

    #[tokio::test]
    async fn fails_if_the_response_goes_silent() {
        let start = || stream::iter([io::Result::Ok(r#"{"items":["#)]);
        let respond =
            move |_| ready(io::Result::Ok(Response::new(Body::from_stream(start().chain(stream::pending())))));
        let client = Client::new(tower::service_fn(respond), "default");
        let request = |params: &_| Request::new("/api/v1/pods").list(params);
        let result = read_pages(&client, request, ListParams::default(), Duration::from_millis(50), |_| Ok(())).await;
        assert!(result.is_err_and(|error: kube::Error| error.to_string().contains("no answer")));
    }

    #[test]
    fn reads_items_and_metadata_wherever_the_chunks_end() {
        let both = r#"{"items":[]} {"a":"]"} 7"#;
        for (response, expected) in [
            (r#"{"kind":"L","metadata":{"resourceVersion":"7"},"items":[{"items":[]},{"a":"]"}]}"#, both),
            (r#"{"items":[{"items":[]},{"a":"]"}],"metadata":{"resourceVersion":"7"}}"#, both),
            (r#"{ "metadata": { "resourceVersion": "7" }, "items": [ {}, {} ] }"#, "{} {} 7"),
            (r#"{"metadata":{"resourceVersion":"7"},"items":[]}"#, "7"),
            (r#"{"metadata":{"resourceVersion":"7"},"items":null}"#, "7"),
        ] {
            for chunk_size in 1..=response.len() {
                assert_eq!(read(response, chunk_size).as_deref(), Some(expected), "{response} by {chunk_size}");
            }
            for length in 0..response.len() {
                assert_eq!(read(&response[..length], 5), None, "{response} cut at {length}");
            }
        }
    }

    #[test]
    fn items_that_it_cannot_find_are_an_error() {
        assert_eq!(read(r#"{"metadata":{},"items" :[{}]}"#, 5), None);
    }

    #[test]
    fn parses_only_the_metadata_and_status_of_an_object_with_huge_lists() {
        let pod = |volumes: usize, note: String| {
            let pod = json!({
                "metadata": { "name": "big", "annotations": { "note": note } },
                "spec": { "containers": [], "volumes": vec![json!({ "name": "v" }); volumes] },
                "status": { "phase": "Running" },
            });
            parse::<Pod>(&to_raw_value(&pod).unwrap()).unwrap()
        };
        let huge = pod(20_000, String::new());
        assert!(huge.bytes > MAX_OBJECT_BYTES && huge.object.spec.is_none());
        assert_eq!(huge.object.metadata.name.as_deref(), Some("big"));
        assert_eq!(huge.object.status.unwrap().phase.as_deref(), Some("Running"));

        let quoted = pod(10, json!(vec![json!({ "name": "v" }); 20_000]).to_string());
        assert!(quoted.bytes < 1 << 20 && quoted.object.spec.is_some(), "JSON in a string has no entries");
    }
}
