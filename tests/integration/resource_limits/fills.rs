//! Hostile reviews: an ordinary dkron pod, some of whose places are filled to any length.

/// The pod and its namespace. `@place@` is where a filling goes.
const REVIEW: &str = concat!(
    r#"{"kind":"AdmissionReview","apiVersion":"admission.k8s.io/v1","request":{"uid":"1","operation":"CREATE","#,
    r#""namespace":"billing@namespace@","kind":{"group":"","version":"v1","kind":"Pod"@kind@},"object":{"metadata":{"#,
    r#""name":"dkron-0@name@","labels":{"app":"dkron"@labels@},"annotations":{"note":"@note@"@annotations@},"#,
    r#""ownerReferences":[{"apiVersion":"apps/v1","kind":"StatefulSet","name":"dkron@owner@"}@owners@]@metadata@},"#,
    r#""spec":{"subdomain":"dkron@subdomain@","serviceAccountName":"default","volumes":[{"name":"data"}@volumes@],"#,
    r#""topologySpreadConstraints":[@spread@],"updateStrategy":{"type":"a"},"initContainers":[{"name":"a"}@inits@],"#,
    r#""containers":[{"name":"dkron@container@","image":"dkron/dkron@image@","command":["dkron"@command@],"#,
    r#""args":["agent","--server","--data-dir=@setting@"@args@],"workingDir":"/@working@","#,
    r#""env":[{"name":"A","value":"b"},{"name":"LONG","value":"x@value@"},{"name":"DKRON_HTTP_ADDR","value":":@address@"}@env@],"#,
    r#""envFrom":[{}@from@],"ports":[{"name":"http"}@ports@],"livenessProbe":{"httpGet":{"port":"http@port@","path":"/@path@"}},"#,
    r#""lifecycle":{"preStop":{"exec":{"command":["sh","-c","sleep 1@hook@"@stop@]}}},"#,
    r#""volumeMounts":[{"name":"data","mountPath":"/data@mount@"}@mounts@]@members@}@containers@]@spec@}}}}"#
);

/// A place and what it is filled with, again and again; `%` is a number that differs each time.
#[derive(Clone, Copy, Debug)]
pub struct Fill(pub &'static str, pub &'static str);

const TOKEN: &str =
    r#",{"name":"kube-api-access-a","mountPath":"/var/run/secrets/kubernetes.io/serviceaccount"},{"name":"b"}"#;

pub const FILLS: &[Fill] = &[
    Fill("namespace", "x"),
    Fill("kind", r#","":0"#),
    Fill("name", "x"),
    Fill("labels", r#","%":"""#),
    Fill("labels", r#","a":"""#),
    Fill("note", "x"),
    Fill("annotations", r#","dkron-ha.io/%":"""#),
    Fill("annotations", r#","dkron-ha.io/command":"[\"\",\"\",\"\",\"\"]""#),
    Fill("owner", "x"),
    Fill("owners", r#",{"controller":false}"#),
    Fill("metadata", r#","%":0"#),
    Fill("subdomain", "x"),
    Fill("volumes", ",{}"),
    Fill("volumes", r#",{"name":"kube-api-access-%","projected":{}},{}"#),
    Fill("inits", r#",{"name":"a","volumeMounts":[{"name":"b"}]}"#),
    Fill("container", "x"),
    Fill("container", "\\u0041"),
    Fill("image", "/"),
    Fill("command", r#","""#),
    Fill("command", r#","--","dkron""#),
    Fill("setting", "$(A)"),
    Fill("setting", "$(LONG)"),
    Fill("args", r#","""#),
    Fill("args", r#","--a""#),
    Fill("args", r#","--a=$(A)""#),
    Fill("args", r#","$(LONG)""#),
    Fill("args", r#","--a=$(NONE)""#),
    Fill("working", "./"),
    Fill("value", "x"),
    Fill("value", "$(A)"),
    Fill("address", "$(LONG)"),
    Fill("env", ",{}"),
    Fill("env", r#",{"name":"N%","value":"$(A)"}"#),
    Fill("env", r#",{"name":"\u0041"}"#),
    Fill("from", ",{}"),
    Fill("ports", r#",{"name":"a"}"#),
    Fill("port", "x"),
    Fill("path", "x"),
    Fill("hook", ";"),
    Fill("hook", "a;"),
    Fill("hook", " a"),
    Fill("hook", "; dkron leave"),
    Fill("stop", r#","--","dkron""#),
    Fill("mount", "/x"),
    Fill("mounts", r#",{"mountPath":"/"}"#),
    Fill("mounts", TOKEN),
    Fill("members", r#","%":0"#),
    Fill("containers", ",{}"),
    Fill("containers", r#",{"name":"a%","image":"b","args":["$(A) agent"],"env":[{"name":"A","value":"dkron"}]}"#),
    Fill(
        "containers",
        r#",{"name":"a","volumeMounts":[{"name":"kube-api-access-a","mountPath":"/var/run/secrets/kubernetes.io/serviceaccount"}]}"#,
    ),
    Fill("spec", r#","%":0"#),
];

impl Fill {
    /// About how many members and items one filling is.
    pub fn parts(self) -> usize {
        self.1.matches([',', '{', '[']).count().max(1)
    }
}

/// A review with about so many bytes of each filling.
pub fn review(fills: &[(Fill, usize)]) -> String {
    let mut review = REVIEW.to_owned();
    for (Fill(place, unit), bytes) in fills {
        let mut text = String::with_capacity(*bytes);
        for number in 0.. {
            text.push_str(&unit.replace('%', &number.to_string()));
            if text.len() >= *bytes {
                break;
            }
        }
        // The place stays for a second filling.
        let place = format!("@{place}@");
        assert!(review.contains(&place), "{place}");
        review = review.replace(&place, &format!("{text}{place}"));
    }
    // What is left of the places.
    review.split('@').step_by(2).collect()
}
