//! Checks the traces by which the wrapper recognises a job run in progress: its processes and its Unix socket.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use k8s_openapi::jiff::Timestamp;
use libtest_mimic::Failed;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::Check;
use super::http_api::start_single_server;
use super::jobs::{create_job, executions};
use super::node::{Node, TestEnv, poll, seconds};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("listens on one plugin socket for each shell run", 4..=4, opens_sockets_for_shell_runs),
    Check::new("listens on one plugin socket for each HTTP run", 4..=4, opens_a_socket_for_an_http_run),
    Check::new("sets ENV_JOB_NAME for a shell job, which outlives dkron and its plugin", 4..=4, leaves_jobs_running),
    Check::new("leaves an HTTP run open without a plugin socket when it is killed", 4..=4, leaves_requests_open),
];

/// How much earlier than the system clock a file's time can be, because the kernel uses a coarse clock for files.
const FILE_CLOCK_LAG: Duration = Duration::from_millis(50);

/// The listening sockets named `plugin<digits>` in the check's temporary directory.
fn listening_sockets(env: &TestEnv) -> BTreeSet<PathBuf> {
    const LISTENING_FLAGS: &str = "00010000";
    let is_plugin_socket = |path: &PathBuf| {
        let name = path.strip_prefix(env.temp_dir()).ok().and_then(Path::to_str);
        name.and_then(|name| name.strip_prefix("plugin")).is_some_and(|digits| digits.parse::<u32>().is_ok())
    };
    let table = fs::read_to_string("/proc/net/unix").expect("the kernel's table of Unix sockets");
    let paths = table.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, _, _, LISTENING_FLAGS, _, _, _, path] => Some(PathBuf::from(path)),
        _ => None,
    });
    paths.filter(is_plugin_socket).collect()
}

/// Waits for the sockets of the two plugin processes, which exist even while no job runs.
fn idle_sockets(env: &TestEnv) -> Result<BTreeSet<PathBuf>, Failed> {
    let sockets = poll(seconds(5), || Some(listening_sockets(env)).filter(|sockets| sockets.len() == 2));
    Ok(sockets.ok_or_else(|| format!("expected one socket for each plugin: {:?}", listening_sockets(env)))?)
}

/// Returns the only listening socket that is not in `known`.
fn new_socket(env: &TestEnv, known: &BTreeSet<PathBuf>) -> Result<PathBuf, Failed> {
    let added: Vec<PathBuf> = listening_sockets(env).difference(known).cloned().collect();
    let [socket] = <[PathBuf; 1]>::try_from(added).map_err(|added| format!("expected one new socket: {added:?}"))?;
    Ok(socket)
}

/// Creates a job that runs once, within the next two seconds.
fn run_soon(node: &Node, name: &str, executor: &str, config: &Value) -> Result<(), Failed> {
    let schedule = format!("@at {}", Timestamp::from_second(Timestamp::now().as_second() + 2)?);
    create_job(node, &json!({"name": name, "schedule": schedule, "executor": executor, "executor_config": config}))
}

/// Starts a shell job that runs until the file `<name>.end` exists, and returns its process ID.
fn start_shell_run(env: &TestEnv, node: &Node, name: &str) -> Result<Pid, Failed> {
    let path = env.path(name).display().to_string();
    let command = format!("echo $$ > '{path}.pid'; until [ -e '{path}.end' ]; do sleep 0.1; done");
    run_soon(node, name, "shell", &json!({"shell": "true", "command": command}))?;
    let pid = poll(seconds(10), || fs::read_to_string(format!("{path}.pid")).ok()?.trim().parse().ok());
    Ok(Pid::from_raw(pid.ok_or("the job did not start")?))
}

/// Starts the HTTP job `call`, and returns its connection after reading the request. The run lasts until the response.
fn start_http_run(env: &TestEnv, node: &Node) -> Result<TcpStream, Failed> {
    let server = TcpListener::bind((env.address(9), 0))?;
    server.set_nonblocking(true)?;
    let url = format!("http://{}/", server.local_addr()?);
    run_soon(node, "call", "http", &json!({"method": "GET", "url": url, "expectCode": "200", "timeout": "60"}))?;
    let (stream, _) = poll(seconds(10), || server.accept().ok()).ok_or("the job did not connect")?;
    BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
    Ok(stream)
}

fn assert_created_at_start(node: &Node, job: &str, socket: &Path) -> Result<(), Failed> {
    let execution = poll(seconds(5), || executions(node, job).pop()).ok_or("the start was not recorded")?;
    let started_at: Timestamp = execution["started_at"].as_str().unwrap_or_default().parse()?;
    let started_at = SystemTime::from(started_at);
    let created_at = fs::metadata(socket)?.modified()?;
    let expected = started_at - FILE_CLOCK_LAG..started_at + seconds(2);
    assert!(expected.contains(&created_at), "the socket is from {created_at:?}, and the run from {started_at:?}");
    Ok(())
}

fn assert_removed_at_end(node: &Node, job: &str, socket: &Path) -> Result<(), Failed> {
    poll(seconds(10), || executions(node, job).pop().filter(|execution| execution["success"] == true))
        .ok_or("the run did not succeed")?;
    Ok(poll(seconds(1), || (!socket.exists()).then_some(())).ok_or("the socket outlived its run")?)
}

fn opens_sockets_for_shell_runs(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let idle = idle_sockets(&env)?;
    start_shell_run(&env, &node, "first")?;
    let first = new_socket(&env, &idle)?;
    let with_first = listening_sockets(&env);
    start_shell_run(&env, &node, "second")?;
    let second = new_socket(&env, &with_first)?;
    assert_created_at_start(&node, "first", &first)?;
    assert_created_at_start(&node, "second", &second)?;
    env.write("first.end", "");
    assert_removed_at_end(&node, "first", &first)?;
    assert_eq!(new_socket(&env, &idle)?, second);
    env.write("second.end", "");
    assert_removed_at_end(&node, "second", &second)?;
    assert_eq!(listening_sockets(&env), idle);
    Ok(())
}

fn opens_a_socket_for_an_http_run(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let idle = idle_sockets(&env)?;
    let mut stream = start_http_run(&env, &node)?;
    let socket = new_socket(&env, &idle)?;
    // The plugin library has timeouts of 5 s. The socket must outlast them, and its file must keep its time.
    std::thread::sleep(seconds(7));
    assert_eq!(new_socket(&env, &idle)?, socket);
    assert_created_at_start(&node, "call", &socket)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok")?;
    assert_removed_at_end(&node, "call", &socket)?;
    assert_eq!(listening_sockets(&env), idle);
    Ok(())
}

fn leaves_requests_open(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut node = start_single_server(&env)?;
    let idle = idle_sockets(&env)?;
    let mut stream = start_http_run(&env, &node)?;
    node.kill();
    stream.set_read_timeout(Some(seconds(3)))?;
    let read = stream.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(read, Err(ErrorKind::WouldBlock), "the plugin still waits for the response");
    assert_eq!(listening_sockets(&env), idle);
    Ok(())
}

/// The parent of a process, or `None` if the process has exited.
fn parent_of(pid: Pid) -> Option<Pid> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z")?;
    fields.next()?.parse().ok().map(Pid::from_raw)
}

fn job_name_of(pid: Pid) -> Option<String> {
    let variables = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let variables = String::from_utf8_lossy(&variables);
    variables.split('\0').find_map(|variable| variable.strip_prefix("ENV_JOB_NAME=")).map(str::to_owned)
}

fn leaves_jobs_running(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let mut node = start_single_server(&env)?;
    let idle = idle_sockets(&env)?;
    let job = start_shell_run(&env, &node, "survivor")?;
    let socket = new_socket(&env, &idle)?;
    let plugin = parent_of(job).ok_or("the job has exited")?;
    assert_eq!(parent_of(plugin), Some(node.pid()));
    assert_eq!([node.pid(), plugin, job].map(job_name_of), [None, None, Some("survivor".to_owned())]);

    node.kill();
    std::thread::sleep(seconds(2));
    assert_eq!(parent_of(job), Some(plugin), "the job and its plugin outlive dkron");
    assert_eq!(listening_sockets(&env), idle, "the run's socket belongs to dkron, and the others to the plugins");
    assert!(socket.exists(), "a killed dkron leaves the socket's file behind");

    kill(plugin, Signal::SIGKILL)?;
    std::thread::sleep(seconds(1));
    assert!(parent_of(job).is_some_and(|parent| parent != plugin), "the job outlives its plugin");
    assert_eq!(job_name_of(job).as_deref(), Some("survivor"));
    Ok(())
}
