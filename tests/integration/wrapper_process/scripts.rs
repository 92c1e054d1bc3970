//! Shell texts that start the program in dkron's place, run by a real shell: dkron gets what it was meant to get, and everything else
//! happens as before.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use dkron_ha::common::dkron_args::Environment;
use dkron_ha::wrapper::command::{Form, LAUNCH};

use crate::fake_dkron::program;

/// Start of a text that many people have in some form: wait for peers, look for a leader, leave on TERM.
const LIKE_A_CHART: &str = r#"
suffix="$SET.n.svc"
joins=""
n=0
while [ "$n" -lt "$SIZE" ]; do
  peer="$SET-$n.$suffix"
  [ "$peer" = "$(hostname).$suffix" ] || joins="$joins --retry-join=$peer"
  n=$((n + 1))
done
expect="--bootstrap-expect $SIZE"
false >/dev/null 2>&1 && expect=""
stop() {
  kill -TERM "$child"
  dkron raft remove-peer --peer-id="$(hostname)"
  exit 0
}
trap stop TERM
dkron agent --server $expect $joins --log-level="$SET" &
child=$!
wait "$child"
"#;

/// Runs `sh -c text` with a dkron that writes down its arguments; returns those, each call on a line, and what was printed.
fn run(directory: &Path, text: &str) -> (String, String) {
    let told = directory.join("told");
    let _ = fs::remove_file(&told);
    let path = format!("{}:/usr/bin:/bin", directory.display());
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(text).env_clear().env("PATH", path).env("SET", "a").env("SIZE", "2").env("TOLD", &told);
    command.env("DKRON_HA_ROLE", "server").env(LAUNCH, r#"[["10.0.0.7"],null]"#);
    let output = command.output().expect("a shell");
    let printed = String::from_utf8(output.stdout.clone()).expect("text");
    (fs::read_to_string(told).unwrap_or_else(|_| panic!("dkron was not run: {output:?}")), printed)
}

#[test]
fn a_shell_gives_dkron_the_exchanged_flags() {
    let directory = tempfile::tempdir().expect("a directory");
    program(
        directory.path(),
        "for word; do printf '<%s>' \"$word\"; done >>\"$TOLD\"; echo \"$DKRON_HA_LAUNCH\" >>\"$TOLD\"\n",
    );
    // (text, arguments of dkron that are left)
    let table = [
        ("exec dkron agent --server", "<agent><--server>"),
        ("echo x; dkron agent --join 'a b' --tag \"c d\"; echo y", "<agent><--tag><c d>"),
        ("dkron agent \\\n  --join=a \\\n  --ui\necho y", "<agent><--ui>"),
        ("dkron agent --ui \\\n  --bootstrap-expect=$SIZE\necho y", "<agent><--ui>"),
        ("(dkron agent --node-name=$(echo x) --ui >/dev/null 2>&1) && echo y", "<agent><--node-name=x><--ui>"),
        ("dkron agent --tag '' --join a# # --join=b\necho y", "<agent><--tag><>"),
        ("if dkron agent --tag=a\\ b --retry-join=\"$SET\"; then echo y; fi", "<agent><--tag=a b>"),
        (LIKE_A_CHART, "<agent><--server><--log-level=a>"),
    ];
    for (text, left) in table {
        let words = ["/bin/sh", "-c", text].map(OsString::from);
        let changed = Form::of(&words, &Environment::default()).started_by(env!("CARGO_BIN_EXE_dkron-ha-init"));
        let (_, printed) = run(directory.path(), text);
        let changed = changed.expect(text)[2].to_str().expect("text").to_owned();
        assert_eq!(run(directory.path(), &changed), (format!("{left}<--join=10.0.0.7>\n"), printed), "{changed}");
    }
}
