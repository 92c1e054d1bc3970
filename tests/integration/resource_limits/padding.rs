//! Builds worst-case admission requests: an ordinary dkron pod in which some fields are padded to any length.

/// An admission request for a dkron pod. Each `@name@` is a placeholder, called a slot, at which text can be inserted
/// to make the request large.
const TEMPLATE: &str = concat!(
    r#"{"kind":"AdmissionReview","apiVersion":"admission.k8s.io/v1","request":{"uid":"1","operation":"CREATE","#,
    r#""namespace":"billing@namespace@","kind":{"group":"","version":"v1","kind":"Pod"@kind@},"object":{"metadata":{"#,
    r#""name":"dkron-0@name@","labels":{"app":"dkron"@labels@},"annotations":{"note":"@note@"@annotations@},"#,
    r#""ownerReferences":[{"apiVersion":"apps/v1","kind":"StatefulSet","name":"dkron@owner@"}@owners@]@metadata@},"#,
    r#""spec":{"subdomain":"dkron@subdomain@","serviceAccountName":"default","volumes":[{"name":"data"}@volumes@],"#,
    r#""topologySpreadConstraints":[@spread@],"updateStrategy":{"type":"a"},"initContainers":[{"name":"a"}@inits@],"#,
    r#""containers":[{"name":"dkron@container@","image":"dkron/dkron@image@","command":["dkron"@command@],"#,
    r#""args":["agent","--server","--data-dir=@setting@"@args@],"workingDir":"/@working@","#,
    r#""env":[{"name":"A","value":"b"},{"name":"LONG","value":"x@value@"},"#,
    r#"{"name":"DKRON_HTTP_ADDR","value":":@address@"}@env@],"#,
    r#""envFrom":[{}@from@],"ports":[{"name":"http"}@ports@],"#,
    r#""livenessProbe":{"httpGet":{"port":"http@port@","path":"/@path@"}},"#,
    r#""lifecycle":{"preStop":{"exec":{"command":["sh","-c","sleep 1@hook@"@stop@]}}},"#,
    r#""volumeMounts":[{"name":"data","mountPath":"/data@mount@"}@mounts@]@members@}@containers@]@spec@}}}}"#
);

/// One way to make a request large.
#[derive(Clone, Copy, Debug)]
pub struct Padding {
    /// The name of the `@name@` placeholder in `TEMPLATE` at which the padding is inserted.
    pub slot: &'static str,
    /// The text that is repeated at the placeholder to make the request large. Each `%` is replaced with the number of
    /// the repetition.
    pub unit: &'static str,
}

const TOKEN_MOUNTS: &str =
    r#",{"name":"kube-api-access-a","mountPath":"/var/run/secrets/kubernetes.io/serviceaccount"},{"name":"b"}"#;

pub const PADDINGS: &[Padding] = &[
    Padding::new("namespace", "x"),
    Padding::new("kind", r#","":0"#),
    Padding::new("name", "x"),
    Padding::new("labels", r#","%":"""#),
    Padding::new("labels", r#","a":"""#),
    Padding::new("note", "x"),
    Padding::new("annotations", r#","dkron-ha.io/%":"""#),
    Padding::new("annotations", r#","dkron-ha.io/command":"[\"\",\"\",\"\",\"\"]""#),
    Padding::new("owner", "x"),
    Padding::new("owners", r#",{"controller":false}"#),
    Padding::new("metadata", r#","%":0"#),
    Padding::new("subdomain", "x"),
    Padding::new("volumes", ",{}"),
    Padding::new("volumes", r#",{"name":"kube-api-access-%","projected":{}},{}"#),
    Padding::new("inits", r#",{"name":"a","volumeMounts":[{"name":"b"}]}"#),
    Padding::new("container", "x"),
    Padding::new("container", "\\u0041"),
    Padding::new("image", "/"),
    Padding::new("command", r#","""#),
    Padding::new("command", r#","--","dkron""#),
    Padding::new("setting", "$(A)"),
    Padding::new("setting", "$(LONG)"),
    Padding::new("args", r#","""#),
    Padding::new("args", r#","--a""#),
    Padding::new("args", r#","--a=$(A)""#),
    Padding::new("args", r#","$(LONG)""#),
    Padding::new("args", r#","--a=$(NONE)""#),
    Padding::new("working", "./"),
    Padding::new("value", "x"),
    Padding::new("value", "$(A)"),
    Padding::new("address", "$(LONG)"),
    Padding::new("env", ",{}"),
    Padding::new("env", r#",{"name":"N%","value":"$(A)"}"#),
    Padding::new("env", r#",{"name":"\u0041"}"#),
    Padding::new("from", ",{}"),
    Padding::new("ports", r#",{"name":"a"}"#),
    Padding::new("port", "x"),
    Padding::new("path", "x"),
    Padding::new("hook", ";"),
    Padding::new("hook", "a;"),
    Padding::new("hook", " a"),
    Padding::new("hook", "; dkron leave"),
    Padding::new("stop", r#","--","dkron""#),
    Padding::new("mount", "/x"),
    Padding::new("mounts", r#",{"mountPath":"/"}"#),
    Padding::new("mounts", TOKEN_MOUNTS),
    Padding::new("members", r#","%":0"#),
    Padding::new("containers", ",{}"),
    Padding::new(
        "containers",
        r#",{"name":"a%","image":"b","args":["$(A) agent"],"env":[{"name":"A","value":"dkron"}]}"#,
    ),
    Padding::new(
        "containers",
        concat!(
            r#",{"name":"a","volumeMounts":[{"name":"kube-api-access-a","#,
            r#""mountPath":"/var/run/secrets/kubernetes.io/serviceaccount"}]}"#
        ),
    ),
    Padding::new("spec", r#","%":0"#),
];

impl Padding {
    pub const fn new(slot: &'static str, unit: &'static str) -> Self {
        Self { slot, unit }
    }

    /// Estimates the number of JSON object members and array items that each repetition of `unit` adds to a request.
    pub fn items_per_unit(self) -> usize {
        self.unit.matches([',', '{', '[']).count().max(1)
    }
}

/// Builds an admission request from `TEMPLATE`, and enlarges it by repeating the text of each `Padding` until that text
/// has about the given number of bytes.
pub fn padded_request(paddings: &[(Padding, usize)]) -> String {
    let mut request = TEMPLATE.to_owned();
    for (Padding { slot, unit }, bytes) in paddings {
        let mut text = String::with_capacity(*bytes);
        for repetition in 0.. {
            text.push_str(&unit.replace('%', &repetition.to_string()));
            if text.len() >= *bytes {
                break;
            }
        }
        let placeholder = format!("@{slot}@");
        assert!(request.contains(&placeholder), "the template has no slot {placeholder}");
        // Insert the text before the `@name@` placeholder and keep the placeholder, because more text may have to be
        // inserted at the same place.
        request = request.replace(&placeholder, &format!("{text}{placeholder}"));
    }
    // Remove all `@name@` placeholders from the request.
    request.split('@').step_by(2).collect()
}
