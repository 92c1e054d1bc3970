//! What dkron pods need around them, and whether they would be admitted. Pure.
#![allow(clippy::missing_errors_doc, reason = "each error is the answer that was not given")]

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Answer, Fault, Judged, Line, Refusal, each, found, items, name, text};
use crate::common::config::options::Options;
use crate::common::config::settings::Settings;
use crate::common::diagnostics;
use crate::common::names::{EXCLUDED_NAMESPACES, annotation, label, object};
use crate::controller::cluster::clusters;
use crate::controller::unstamped::why_plain;
use crate::controller::world::World;
use crate::controller::{jobs, services};
use crate::injection::uninject::is_injected;
use crate::injection::{Engine, NoClusters};

/// What the API server says of one namespace.
#[derive(Debug)]
pub struct Namespace<'a> {
    /// What it is called.
    pub name: &'a str,
    /// That of the installation.
    pub home: &'a str,
    /// The Namespace.
    pub itself: Answer,
    /// Lists: StatefulSets, injected pods, accounts, bindings of roles, Services.
    pub lists: [Answer; 5],
}

impl Namespace<'_> {
    /// All that can be told without trying anything.
    pub fn lines(&self) -> Vec<Line> {
        let [_, pods, ..] = &self.lists;
        let line = |asked: &str, judged| Line::new(format!("{}: {asked}", self.name), judged);
        let mut lines = vec![line("it is opted in", self.opted_in())];
        if self.is_in_use() {
            lines.extend([
                line("accounts and their bindings are there", self.accounts()),
                line("Services are there, and name the servers", self.services()),
                line("all sets of dkron are injected", self.plain_sets()),
                line("accounts allow the copies of jobs that are wanted", self.copies()),
                line("images can be pulled", items(pods).map(pulls)),
            ]);
        }
        lines
    }

    /// It is opted in, may be, or has injected pods all the same.
    pub fn is_in_use(&self) -> bool {
        self.opted_in().unwrap_or_default().is_empty() || self.world().is_ok_and(|world| world.is_inhabited())
    }

    fn opted_in(&self) -> Judged {
        let (name, wanted) = (self.name, format!("{}={}", label::INJECTION, label::INJECTION_ENABLED));
        let relabel = format!("kubectl label --overwrite namespace {name} {wanted}");
        let (found, mend) =
            match found(&self.itself)?.map(|itself| itself["metadata"]["labels"][label::INJECTION].as_str()) {
                None => ("there is no such namespace".into(), format!("kubectl create namespace {name}")),
                _ if name == self.home || EXCLUDED_NAMESPACES.contains(&name) => {
                    ("nothing is ever injected here".into(), "run dkron in another namespace".into())
                }
                Some(Some(label::INJECTION_ENABLED)) => return Ok(Vec::new()),
                Some(Some(other)) => (format!("its label says {other:?}"), relabel),
                Some(None) => (format!("it lacks the label {wanted}"), relabel),
            };
        Ok(vec![Fault::new(diagnostics::NOT_OPTED_IN, found, mend)])
    }

    /// As the controller sees it.
    fn world(&self) -> Result<World, Refusal> {
        let [sets, pods, ..] = &self.lists;
        let sets = typed(items(sets)?.filter(|set| is_injected(set)));
        Ok(World { sets, pods: typed(items(pods)?), ..World::default() })
    }

    fn accounts(&self) -> Judged {
        let ([_, pods, accounts, bindings, _], world) = (&self.lists, self.world()?);
        let (accounts, bindings) = (items(accounts)?, items(bindings)?);
        let mut needed = BTreeSet::from([object::SERVER_ACCOUNT, object::AGENT_ACCOUNT].map(|name| (name, name)));
        let servers = items(pods)?.filter(|pod| pod["metadata"]["labels"][label::SERVER_OF].is_string());
        needed.extend(servers.map(|pod| (text(&pod["spec"]["serviceAccountName"]), object::SERVER_ACCOUNT)));
        needed.extend(jobs::readers(&world).into_iter().map(|account| (account, object::JOBS)));
        let fault = |(account, role): (&str, &str)| {
            let here = self.name;
            if !accounts.clone().any(|there| name(there) == account) {
                let mend = format!("dkron-ha manifests --for-namespace {here} | kubectl apply -f -");
                return Some(Fault::new(
                    diagnostics::NO_ACCOUNT,
                    format!("there is no ServiceAccount {account}"),
                    mend,
                ));
            }
            let of_role = bindings.clone().filter(|binding| binding["roleRef"]["name"] == role);
            let is_bound = of_role.flat_map(|binding| each(&binding["subjects"])).any(|one| one["name"] == account);
            let mend = format!(
                "kubectl -n {here} create rolebinding {role}:{account} --clusterrole={role} --serviceaccount={here}:{account}"
            );
            (!is_bound).then(|| Fault::new(diagnostics::NO_ACCOUNT, format!("{account} lacks the role {role}"), mend))
        };
        Ok(needed.into_iter().filter_map(fault).collect())
    }

    fn copies(&self) -> Judged {
        let mend = "say automountServiceAccountToken: false there, or annotate the servers dkron-ha.io/jobs-copy: none";
        let fault =
            |account| Fault::new(diagnostics::COPY_EXPOSED, format!("dkron pods mount the token of {account}"), mend);
        let world = self.world()?;
        Ok(jobs::copying(&world).difference(&jobs::readers(&world)).map(fault).collect())
    }

    fn services(&self) -> Judged {
        let ([.., there], mut faults) = (&self.lists, Vec::new());
        for cluster in clusters(&self.world()?) {
            for wanted in [&cluster.service, &services::leader_name(&cluster.name)] {
                let (found, mend) = match items(there)?.find(|service| name(service) == wanted) {
                    None => {
                        (vec!["it is missing".into()], "bring the controller back, or write one of your own".into())
                    }
                    Some(service) if *wanted == cluster.service => {
                        (services::faults(service, &cluster), format!("kubectl -n {} edit service {wanted}", self.name))
                    }
                    Some(_) => continue,
                };
                faults.extend(
                    found.iter().map(|found| Fault::new(diagnostics::SERVICE, format!("{wanted}: {found}"), &mend)),
                );
            }
        }
        Ok(faults)
    }

    fn plain_sets(&self) -> Judged {
        let ([sets, ..], engine) = (&self.lists, Engine::new(Settings::default(), Box::new(NoClusters)));
        let fault = |set: &Value| {
            let why = why_plain(&engine, self.name, &serde_json::from_value(set.clone()).ok()?)?;
            let mend = format!("do as it says, or label the set {}=false to keep it plain", label::INJECT);
            Some(Fault::new(diagnostics::SET_NOT_STAMPED, format!("{}: {why}", name(set)), mend))
        };
        Ok(items(sets)?.filter(|set| !is_injected(set)).filter_map(fault).collect())
    }
}

fn typed<'a, T: DeserializeOwned>(objects: impl Iterator<Item = &'a Value>) -> Vec<T> {
    objects.flat_map(T::deserialize).collect()
}

/// Images that kubelets do not get.
pub fn pulls<'a>(pods: impl Iterator<Item = &'a Value>) -> Vec<Fault> {
    let mut faults = Vec::new();
    for pod in pods {
        let secrets: Vec<_> = each(&pod["spec"]["imagePullSecrets"]).map(|secret| text(&secret["name"])).collect();
        let secrets = if secrets.is_empty() { "no pull secret".into() } else { secrets.join(", ") };
        let containers = each(&pod["status"]["initContainerStatuses"]).chain(each(&pod["status"]["containerStatuses"]));
        faults.extend(containers.filter(|one| text(&one["state"]["waiting"]["reason"]).contains("Image")).map(|one| {
            let found = format!("{} is not pulled, with {secrets}", text(&one["image"]));
            Fault::new(
                diagnostics::IMAGE,
                found,
                "correct its name, or name a pull secret in the template's imagePullSecrets",
            )
        }));
    }
    faults
}

/// An agent that every usual policy admits, and that needs no account. By its label it is sent from any namespace.
pub fn sample() -> Value {
    let Options { cpu_request, cpu_limit, memory_request, memory_limit, .. } = Options::builtin();
    let container = json!({
        "name": "dkron", "image": "dkron/dkron:4.1.2", "args": ["agent", "--retry-join=dkron"],
        "resources": {
            "requests": {"cpu": cpu_request, "memory": memory_request}, "limits": {"cpu": cpu_limit, "memory": memory_limit},
        },
        "securityContext": {
            "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "runAsNonRoot": true,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    });
    let metadata = json!({"generateName": "dkron-ha-check-", "labels": {label::INJECTED: "true"}});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}})
}

/// The dry run of a pod that is to be injected. One that `exists` has its share of the quota already.
pub fn injected(answer: Answer, exists: bool) -> Judged {
    match answer {
        Ok(pod) if pod["metadata"]["annotations"][annotation::STATUS].is_null() => Ok(vec![Fault::new(
            diagnostics::WEBHOOK_AWAY,
            "it came back plain",
            "apply the MutatingWebhookConfiguration again",
        )]),
        Err(refusal) if exists && refusal.message.contains("exceeded quota") => Ok(Vec::new()),
        answer => admitted(answer),
    }
}

/// Of such a dry run, only whether the webhook has answered.
pub fn answered(answer: Answer) -> Judged {
    let mut faults = injected(answer, false)?;
    match faults.pop_if(|fault| fault.code != diagnostics::WEBHOOK_AWAY.to_string()) {
        Some(other) => Err(Refusal { status: 403, message: other.found }),
        None => Ok(faults),
    }
}

/// A dry run of a creation. The API server tells who refused by its words alone.
pub fn admitted(answer: Answer) -> Judged {
    // Whether the name is taken is asked after all admission.
    let Some(refusal) = answer.err().filter(|refusal| refusal.status != 409) else { return Ok(Vec::new()) };
    let says = |words: &[&str]| words.iter().any(|words| refusal.message.contains(words));
    let (code, mend) = if [0, 401, 429, 503, 504].contains(&refusal.status)
        || says(&["cannot create resource", "etcdserver"])
    {
        return Err(refusal);
    } else if says(&["dkron-ha.io\": failed", "dkron-ha.io\": could not", "DKHA-013"]) {
        (diagnostics::WEBHOOK_AWAY, "mend the installation; if that is well, open the webhook's port to the API server")
    } else if says(&["quota", " usage per ", " ratio per "]) {
        (
            diagnostics::QUOTA,
            "raise it, or annotate the template: dkron-ha.io/cpu-request, cpu-limit, memory-request, memory-limit",
        )
    } else if says(&["error looking up service account"]) {
        (diagnostics::NO_ACCOUNT, "create that account")
    } else {
        (diagnostics::POLICY, "give the template what is asked for, or have the policy make an exception")
    };
    Ok(vec![Fault::new(code, refusal.message, mend)])
}
