//! `dkron-ha check` names what was broken on purpose, with its mend, and nothing in a good cluster.

use anyhow::{Context, Result, ensure};
use dkron_ha::cli::check::{each, text};

use crate::figures::Row;
use crate::images::{self, DKRON};
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::servers::Servers;

use super::{FORMED_WITHIN, PLAIN, seconds};

pub const NO_WEBHOOK: &str = "kubectl -n dkron-ha scale deployment dkron-ha --replicas=0";

/// Installs with files that hold for a day.
pub const SHORT_CERTIFICATE: &str = r#"cd "$(mktemp -d -p "$HOME")"
    openssl req -x509 -days 1 -nodes -newkey rsa:2048 -keyout tls.key -out tls.crt -subj /CN=short -addext subjectAltName=DNS:dkron-ha.dkron-ha.svc
    cp tls.crt ca.crt
    image=$(kubectl -n dkron-ha get deployment dkron-ha -o jsonpath='{.spec..image}')
    dkron-ha manifests --cert-dir . --image "$image" | kubectl apply -f -"#;

/// The code and some words of what is found, what breaks it, and what undoes that.
type Case = (u16, &'static str, &'static str, &'static str);

/// The mend that `check` names is typed.
const AS_TOLD: &str = "";

/// It stays broken.
const LATER: &str = "true";

#[rustfmt::skip]
const WITH_THE_WEBHOOK: &[Case] = &[
    (506, "lacks the label", "kubectl label namespace $NS dkron-ha.io/injection-", AS_TOLD),
    (506, "says \"true\"", "kubectl label --overwrite namespace $NS dkron-ha.io/injection=true", AS_TOLD),
    (508, "publishNotReadyAddresses", "kubectl patch service dkron -p 'spec: {publishNotReadyAddresses: false}'",
        "kubectl patch service dkron -p 'spec: {publishNotReadyAddresses: true}'"),
    (508, "app=other", "kubectl set selector service dkron app=other", "kubectl set selector service dkron role=server"),
    (509, "must specify limits.memory", "kubectl create quota q --hard=limits.memory=9Gi", "kubectl delete quota q"),
    (509, "exceeded quota", "kubectl create quota q --hard=pods=1; sleep 2; kubectl scale sts dkron --replicas=4",
        "kubectl scale sts dkron --replicas=3; kubectl delete quota q"),
    (509, "minimum cpu usage", "make v1 LimitRange l '{limits: [{type: Container, min: {cpu: 50m}}]}'", "kubectl delete limits l"),
    (511, "violates PodSecurity", "kubectl label namespace $NS pod-security.kubernetes.io/enforce=restricted",
        "kubectl label namespace $NS pod-security.kubernetes.io/enforce-"),
    (511, "ValidatingAdmissionPolicy 'p'", r#"make $ADMISSION ValidatingAdmissionPolicy p '{validations: [{expression: "!has(object.spec.initContainers)"}],
        matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]}}'
        make $ADMISSION ValidatingAdmissionPolicyBinding p '{policyName: p, validationActions: [Deny]}'"#,
        "kubectl delete validatingadmissionpolicy,validatingadmissionpolicybinding p"),
    (510, "absent:1 is not pulled", "kubectl run x --image $DKRON --annotations dkron-ha.io/image=absent:1 --annotations dkron-ha.io/image-pull-policy=Never -- agent",
        "kubectl delete pod x --force"),
    (404, "the token of own", r#"kubectl create sa own; kubectl run y --image $DKRON --overrides '{"spec": {"serviceAccountName": "own"}}' -- agent --server"#,
        "kubectl delete pod y --force"),
    (108, "older than the opt-in", "servers old '[agent, --server]' ', labels: {dkron-ha.io/inject: \"false\"}'; kubectl label sts old dkron-ha.io/inject-",
        "kubectl delete sts old"),
    (108, "DKHA-122", "servers odd '[agent --server]' ''", "kubectl delete sts odd"),
    (507, "lacks the role dkron-ha-agent", "kubectl patch rolebinding dkron-ha-agent -p 'metadata: {labels: null}\nsubjects: null'", AS_TOLD),
];

/// Nobody mends these meanwhile, and each comes on top of those before.
#[rustfmt::skip]
const WITHOUT_IT: &[Case] = &[
    (505, "scaled to 0", LATER, LATER),
    (505, "0 of 1 are ready", "kubectl -n dkron-ha create quota q --hard=pods=0; sleep 2; kubectl -n dkron-ha scale deployment dkron-ha --replicas=1", LATER),
    (505, "service \"dkron-ha\" not found", "kubectl -n dkron-ha delete service dkron-ha", LATER),
    (507, "no ServiceAccount dkron-ha-agent", "kubectl delete serviceaccount dkron-ha-agent", AS_TOLD),
    (507, "lacks the role dkron-ha-server", "kubectl delete rolebinding dkron-ha-server", AS_TOLD),
    (507, "lacks the role dkron-ha-jobs", "kubectl delete rolebinding dkron-ha-jobs", AS_TOLD),
    (508, "dkron-leader: it is missing", "kubectl delete service dkron-leader", LATER),
    (508, "not headless", "kubectl delete service dkron; kubectl create service clusterip dkron --tcp=8080", LATER),
    (503, "list statefulsets", "remove clusterrole /rules/0", LATER),
    (503, "create leases", "kubectl -n dkron-ha delete rolebinding dkron-ha", LATER),
    (502, "ClusterRole dkron-ha-server", "kubectl delete clusterrole dkron-ha-server", LATER),
    (502, "ValidatingAdmissionPolicy dkron-ha-jobs", "kubectl delete validatingadmissionpolicy dkron-ha-jobs", LATER),
    (504, "there is no certificate", "remove mutatingwebhookconfiguration /webhooks/1/clientConfig/caBundle", LATER),
    (502, "webhook pods.injection", "remove mutatingwebhookconfiguration /webhooks/0", LATER),
    (502, "MutatingWebhookConfiguration", "kubectl delete mutatingwebhookconfiguration dkron-ha", LATER),
    (504, "expires in 23 hours", SHORT_CERTIFICATE, LATER),
];

const WORDS: &str = r#"ADMISSION=admissionregistration.k8s.io/v1
    make() { printf 'apiVersion: %s\nkind: %s\nmetadata: {name: %s}\nspec: %s\n' "$@" | kubectl create -f -; }
    remove() { kubectl patch $1 dkron-ha --type=json -p "[{op: remove, path: $2}]"; }
    servers() { make apps/v1 StatefulSet "$1$3" "{replicas: 0, selector: {matchLabels: {a: b}},
        template: {metadata: {labels: {a: b}}, spec: {containers: [{name: d, image: '$DKRON', args: $2}]}}}"; }"#;

pub fn broken_on_purpose(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "check", PLAIN)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    println!("\n{}", servers.type_in("dkron-ha check --pre; dkron-ha check")?.stdout);
    WITH_THE_WEBHOOK.iter().try_for_each(|case| names(&servers, case))?;
    type_in(&servers, "dkron-ha check -n $NS")?;
    servers.type_in(NO_WEBHOOK)?;
    let outcome = cluster.end_replicas().and_then(|()| WITHOUT_IT.iter().try_for_each(|case| names(&servers, case)));
    servers.type_in("kubectl -n dkron-ha delete quota --all")?;
    cluster.install_anew(images::DKRON_HA)?;
    outcome?;
    let row = Row::new(cluster, "`dkron-ha check`", "names what was broken, and nothing before");
    row.shows("named", WITH_THE_WEBHOOK.len() + WITHOUT_IT.len()).finish()
}

fn type_in(servers: &Servers<'_>, line: &str) -> Result<String> {
    Ok(servers.type_in(&format!("NS={} DKRON={DKRON}\n{WORDS}\n{line}", servers.namespace))?.stdout)
}

fn names(servers: &Servers<'_>, &(code, words, breaks, undoes): &Case) -> Result<()> {
    let mend = || {
        let told = type_in(servers, "dkron-ha check -n $NS -o json || [ $? != 2 ]")?;
        let told: serde_json::Value = serde_json::from_str(&told)?;
        let mut faults = each(&told["checks"]).flat_map(|line| each(&line["faults"]));
        let fault =
            faults.find(|fault| fault["code"] == format!("DKHA-{code}") && text(&fault["found"]).contains(words));
        anyhow::Ok(fault.map(|fault| text(&fault["mend"]).to_owned()))
    };
    ensure!(breaks == LATER || mend()?.is_none(), "{words} is told before it is so");
    type_in(servers, breaks)?;
    let told = wait_until(words, seconds(45), mend)
        .with_context(|| type_in(servers, "dkron-ha check -n $NS || true").unwrap_or_default())?;
    println!("    DKHA-{code} | {words} | {told}");
    type_in(servers, if undoes == AS_TOLD { &told } else { undoes })?;
    wait_until(&format!("{words} to be mended"), seconds(45), || {
        Ok((undoes == LATER || mend()?.is_none()).then_some(()))
    })
}
