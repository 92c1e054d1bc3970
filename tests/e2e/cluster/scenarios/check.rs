//! Breaks a healthy cluster in many ways, and verifies that `dkron-ha check` reports each fault.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::images::{self, DKRON};
use crate::json::{array_items, str_or_empty};
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

pub const STOP_WEBHOOK: &str = "kubectl -n dkron-ha scale deployment dkron-ha --replicas=0";

/// A shell script that installs dkron-ha again, with certificate files that expire in one day.
pub const INSTALL_EXPIRING_CERTIFICATE: &str = r#"cd "$(mktemp -d -p "$HOME")"
    openssl req -x509 -days 1 -nodes -newkey rsa:2048 -keyout tls.key -out tls.crt -subj /CN=short \
        -addext subjectAltName=DNS:dkron-ha.dkron-ha.svc
    cp tls.crt ca.crt
    image=$(kubectl -n dkron-ha get deployment dkron-ha -o jsonpath='{.spec..image}')
    dkron-ha manifests --cert-dir . --image "$image" | kubectl apply -f -"#;

/// Definitions that the scripts of all cases can use, in addition to `$NS` (the namespace) and `$DKRON` (the image):
///
/// - `create API_VERSION KIND NAME SPEC` creates an object.
/// - `remove_field KIND JSON_POINTER` removes a field from the object named `dkron-ha`.
/// - `create_set NAME ARGS` creates a dkron StatefulSet with no replicas.
const SHELL_PRELUDE: &str = r#"ADMISSION=admissionregistration.k8s.io/v1
    create() { printf 'apiVersion: %s\nkind: %s\nmetadata: {name: %s}\nspec: %s\n' "$@" | kubectl create -f -; }
    remove_field() { kubectl patch $1 dkron-ha --type=json -p "[{op: remove, path: $2}]"; }
    create_set() { create apps/v1 StatefulSet "$1" "{replicas: 0, selector: {matchLabels: {a: b}},
        template: {metadata: {labels: {a: b}}, spec: {containers: [{name: d, image: '$DKRON', args: $2}]}}}"; }"#;

/// One fault that `dkron-ha check` must report.
struct Case {
    /// The number in the error code that `dkron-ha check` must report, such as 505 for `DKHA-505`.
    code: u16,
    /// Text that must appear in the description that `dkron-ha check` gives of the fault.
    message: &'static str,
    /// The shell script that causes the fault, or `None` if the fault is already present.
    cause: Option<&'static str>,
    repair: Repair,
}

#[derive(Clone, Copy)]
enum Repair {
    /// Run the fix that `dkron-ha check` suggests.
    Suggested,
    Script(&'static str),
    /// Leave the fault in place until dkron-ha is reinstalled at the end of the scenario.
    Skip,
}

/// Faults that are caused while dkron-ha is running. Each is repaired before the next one.
const CASES_WITH_WEBHOOK: &[Case] = &[
    Case {
        code: 506,
        message: "lacks the label",
        cause: Some("kubectl label namespace $NS dkron-ha.io/injection- --field-manager=dkron-ha-opt-out"),
        repair: Repair::Suggested,
    },
    Case {
        code: 506,
        message: r#"is "true", not "enabled""#,
        cause: Some(
            "kubectl label --overwrite namespace $NS dkron-ha.io/injection=true --field-manager=dkron-ha-opt-out",
        ),
        repair: Repair::Suggested,
    },
    Case {
        code: 508,
        message: "publishNotReadyAddresses",
        cause: Some("kubectl patch service dkron -p 'spec: {publishNotReadyAddresses: false}'"),
        repair: Repair::Script("kubectl patch service dkron -p 'spec: {publishNotReadyAddresses: true}'"),
    },
    Case {
        code: 508,
        message: "app=other",
        cause: Some("kubectl set selector service dkron app=other"),
        repair: Repair::Script("kubectl set selector service dkron role=server"),
    },
    Case {
        code: 509,
        message: "must specify limits.memory",
        cause: Some("kubectl create quota q --hard=limits.memory=9Gi"),
        repair: Repair::Script("kubectl delete quota q"),
    },
    Case {
        code: 509,
        message: "exceeded quota",
        cause: Some("kubectl create quota q --hard=pods=1; sleep 2; kubectl scale sts dkron --replicas=4"),
        repair: Repair::Script("kubectl scale sts dkron --replicas=3; kubectl delete quota q"),
    },
    Case {
        code: 509,
        message: "minimum cpu usage",
        cause: Some("create v1 LimitRange l '{limits: [{type: Container, min: {cpu: 50m}}]}'"),
        repair: Repair::Script("kubectl delete limits l"),
    },
    Case {
        code: 511,
        message: "violates PodSecurity",
        cause: Some("kubectl label namespace $NS pod-security.kubernetes.io/enforce=restricted"),
        repair: Repair::Script("kubectl label namespace $NS pod-security.kubernetes.io/enforce-"),
    },
    Case {
        code: 511,
        message: "ValidatingAdmissionPolicy 'p'",
        cause: Some(
            r#"create $ADMISSION ValidatingAdmissionPolicy p '{
                validations: [{expression: "!has(object.spec.initContainers)"}],
                matchConstraints: {
                    resourceRules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]}}'
            create $ADMISSION ValidatingAdmissionPolicyBinding p '{policyName: p, validationActions: [Deny]}'"#,
        ),
        repair: Repair::Script("kubectl delete validatingadmissionpolicy,validatingadmissionpolicybinding p"),
    },
    Case {
        code: 312,
        message: "absent:1",
        cause: Some(
            "kubectl run x --image $DKRON --annotations dkron-ha.io/image=absent:1 \
             --annotations dkron-ha.io/image-pull-policy=Never -- agent",
        ),
        repair: Repair::Script("kubectl delete pod x --force"),
    },
    Case {
        code: 108,
        message: "from before the namespace was opted in",
        cause: Some(
            "kubectl label namespace $NS dkron-ha.io/injection-; sleep 2; create_set old '[agent, --server]'
            kubectl scale sts old --replicas=1; kubectl rollout status sts old --timeout=90s
            kubectl label namespace $NS dkron-ha.io/injection=enabled",
        ),
        repair: Repair::Script("kubectl delete sts old --cascade=foreground"),
    },
    Case {
        code: 108,
        message: "DKHA-122",
        cause: Some("create_set odd '[agent --server]'"),
        repair: Repair::Script("kubectl delete sts odd"),
    },
    Case {
        code: 508,
        message: "must select dkron-ha.io/server-of=dkron",
        cause: Some(
            "kubectl patch service dkron-join -p 'metadata: {labels: null}\nspec: {selector: {app: x, dkron-ha.io/server-of: null}}'",
        ),
        // The controller does not watch a Service without its label, so it needs another change to reconcile at once.
        repair: Repair::Script(
            "kubectl delete service dkron-join; kubectl annotate sts dkron example.com/reconcile=again
            kubectl wait --for=create service/dkron-join --timeout=90s",
        ),
    },
];

/// Faults that are caused while dkron-ha is stopped, so that its controller cannot repair them. The test does not
/// repair most of them either, so each case runs with the faults of earlier cases still present.
const CASES_WITHOUT_WEBHOOK: &[Case] = &[
    Case { code: 505, message: "scaled to 0", cause: None, repair: Repair::Skip },
    Case {
        code: 505,
        message: "0 of 1 replicas are ready",
        cause: Some(
            "kubectl -n dkron-ha create quota q --hard=pods=0; sleep 2; \
             kubectl -n dkron-ha scale deployment dkron-ha --replicas=1",
        ),
        repair: Repair::Skip,
    },
    Case {
        code: 505,
        message: r#"service "dkron-ha" not found"#,
        cause: Some("kubectl -n dkron-ha delete service dkron-ha"),
        repair: Repair::Skip,
    },
    Case {
        code: 507,
        message: "ServiceAccount dkron-ha-server does not exist",
        cause: Some("kubectl delete serviceaccount dkron-ha-server"),
        repair: Repair::Suggested,
    },
    Case {
        code: 507,
        message: "lacks the role dkron-ha-server",
        cause: Some("kubectl delete rolebinding dkron-ha-server"),
        repair: Repair::Suggested,
    },
    Case {
        code: 507,
        message: "lacks the role dkron-ha-jobs",
        cause: Some("kubectl delete rolebinding dkron-ha-jobs"),
        repair: Repair::Suggested,
    },
    Case {
        code: 508,
        message: "Service dkron-leader does not exist",
        cause: Some("kubectl delete service dkron-leader"),
        repair: Repair::Skip,
    },
    Case {
        code: 508,
        message: "not headless",
        cause: Some("kubectl delete service dkron; kubectl create service clusterip dkron --tcp=8080"),
        repair: Repair::Skip,
    },
    Case {
        code: 503,
        message: "list statefulsets",
        cause: Some("remove_field clusterrole /rules/0"),
        repair: Repair::Skip,
    },
    Case {
        code: 503,
        message: "create leases",
        cause: Some("kubectl -n dkron-ha delete rolebinding dkron-ha"),
        repair: Repair::Skip,
    },
    Case {
        code: 502,
        message: "ClusterRole dkron-ha-server",
        cause: Some("kubectl delete clusterrole dkron-ha-server"),
        repair: Repair::Skip,
    },
    Case {
        code: 502,
        message: "ValidatingAdmissionPolicy dkron-ha-jobs",
        cause: Some("kubectl delete validatingadmissionpolicy dkron-ha-jobs"),
        repair: Repair::Skip,
    },
    Case {
        code: 504,
        message: "there is no certificate",
        cause: Some("remove_field mutatingwebhookconfiguration /webhooks/1/clientConfig/caBundle"),
        repair: Repair::Skip,
    },
    Case {
        code: 502,
        message: "webhook pods.injection",
        cause: Some("remove_field mutatingwebhookconfiguration /webhooks/0"),
        repair: Repair::Skip,
    },
    Case {
        code: 502,
        message: "MutatingWebhookConfiguration",
        cause: Some("kubectl delete mutatingwebhookconfiguration dkron-ha"),
        repair: Repair::Skip,
    },
    Case { code: 504, message: "expires in 23 hours", cause: Some(INSTALL_EXPIRING_CERTIFICATE), repair: Repair::Skip },
];

/// `dkron-ha check` must pass on a healthy cluster, and report each fault only while it is present.
pub fn reports_each_fault(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "check", PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    println!("\n{}", servers.run_shell("dkron-ha check --pre; dkron-ha check")?.stdout);
    let run_cases = |cases: &[Case]| cases.iter().try_for_each(|case| run_case(&servers, case));
    run_cases(CASES_WITH_WEBHOOK)?;
    // All faults have been repaired, so the checks must pass again.
    run_script(&servers, "dkron-ha check -n $NS")?;
    servers.run_shell(STOP_WEBHOOK)?;
    let result = cluster.kill_webhook_pods().and_then(|()| run_cases(CASES_WITHOUT_WEBHOOK));
    servers.run_shell("kubectl -n dkron-ha delete quota --all")?;
    cluster.reinstall(images::DKRON_HA)?;
    result?;
    Row::new(cluster, "`dkron-ha check`", "reports each fault, but not before it is caused")
        .measure("faults reported", CASES_WITH_WEBHOOK.len() + CASES_WITHOUT_WEBHOOK.len())
        .finish()
}

/// Runs a script after [`SHELL_PRELUDE`], and returns its standard output.
fn run_script(servers: &Servers<'_>, script: &str) -> Result<String> {
    Ok(servers.run_shell(&format!("NS={} DKRON={DKRON}\n{SHELL_PRELUDE}\n{script}", servers.namespace))?.stdout)
}

fn run_case(servers: &Servers<'_>, case: &Case) -> Result<()> {
    let Case { code, message, cause, repair } = *case;
    if let Some(script) = cause {
        ensure!(find_fix(servers, case)?.is_none(), "{message:?} is reported before the fault was caused");
        run_script(servers, script)?;
    }
    // A pod that cannot start becomes a finding after a minute.
    let fix = wait_until(&format!("{message:?} to be reported"), seconds(90), || find_fix(servers, case))
        .with_context(|| run_script(servers, "dkron-ha check -n $NS || true").unwrap_or_default())?;
    println!("    DKHA-{code} | {message} | {fix}");
    let repair_script = match repair {
        Repair::Suggested => fix.as_str(),
        Repair::Script(script) => script,
        Repair::Skip => return Ok(()),
    };
    run_script(servers, repair_script)?;
    wait_until(&format!("{message:?} to be no longer reported"), seconds(45), || {
        Ok(find_fix(servers, case)?.is_none().then_some(()))
    })
}

/// Runs `dkron-ha check`. If the command reports the fault that `case` describes, returns the fix that it suggests.
fn find_fix(servers: &Servers<'_>, case: &Case) -> Result<Option<String>> {
    // `dkron-ha check` is expected to report failed and inconclusive checks here, so only its exit code 2 is treated as
    // an error.
    let report: Value = serde_json::from_str(&run_script(servers, "dkron-ha check -n $NS -o json || [ $? != 2 ]")?)?;
    let code = format!("DKHA-{}", case.code);
    // One agent that is down does not fail the check.
    let list = if case.code == 312 { "warnings" } else { "faults" };
    let mut faults = array_items(&report["checks"]).flat_map(|check| array_items(&check[list]));
    let fault = faults.find(|fault| fault["code"] == code && str_or_empty(&fault["found"]).contains(case.message));
    Ok(fault.map(|fault| str_or_empty(&fault["mend"]).to_owned()))
}
