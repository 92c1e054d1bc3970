//! Sends the same admission requests to every server, and prints the CPU time, memory and instructions that each used.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use hyper::body::Bytes;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::requests::{extract_additions, request_of_size};
use crate::server::Server;

struct RequestSize {
    name: &'static str,
    bytes: usize,
    /// The number of requests in a batch, relative to a batch of 20 KB requests. It is chosen so that a batch takes
    /// about the same time for every request size.
    batch_factor: f64,
}

const SIZES: [RequestSize; 4] = [
    RequestSize { name: "2 KB", bytes: 2_000, batch_factor: 2.0 },
    RequestSize { name: "20 KB", bytes: 20_000, batch_factor: 1.0 },
    RequestSize { name: "200 KB", bytes: 200_000, batch_factor: 0.12 },
    RequestSize { name: "2 MB", bytes: 2_000_000, batch_factor: 0.015 },
];

/// The name of the server that `DKRON_HA_PREVIOUS_IMAGE_TAR` adds.
const PREVIOUS: &str = "previous dkron-ha";

/// Measures the CPU time and memory of every server, and prints them as a Markdown table.
pub async fn print_cpu_times(
    directory: &Path,
    go_program: Option<&Path>,
    rounds: usize,
    requests: usize,
) -> Result<()> {
    let affinity = sched_getaffinity(None)?;
    let cpus: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|cpu| affinity.is_set(*cpu)).collect();
    // Keep the servers and the client on different CPUs: pin this process to the first CPU, so that the servers inherit
    // that affinity, and then move this process, which is the client, to the last CPU.
    pin_to_cpu(cpus[0])?;
    let mut servers = start_servers(directory, go_program, &[]).await?;
    pin_to_cpu(cpus[cpus.len() - 1])?;
    println!(
        "Each cell: µs of CPU time per request (multiple of the baseline), resident memory (anonymous memory). \
         Times are the median of {rounds} rounds.\n"
    );
    println!("| request | {} |", servers.iter().map(|server| server.name).collect::<Vec<_>>().join(" | "));
    println!("| --- |{}", " --- |".repeat(servers.len()));
    let previous_column = servers.iter().position(|server| server.name == PREVIOUS);
    let mut changes = Vec::new();
    for size in SIZES {
        let body = Bytes::from(request_of_size(size.bytes));
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss)]
        let batch_size = (requests as f64 * size.batch_factor).ceil() as usize;
        // For each server, the CPU time per request in each round.
        let mut times_by_server = vec![Vec::new(); servers.len()];
        // Round 0 is a warm-up, and is not recorded.
        for round in 0..=rounds {
            for (server, times) in servers.iter_mut().zip(&mut times_by_server) {
                let micros_before = server.cpu_micros()?;
                for _ in 0..batch_size {
                    server.send_request(&body).await?;
                }
                #[allow(clippy::cast_precision_loss)]
                times.extend((round > 0).then_some((server.cpu_micros()? - micros_before) / batch_size as f64));
            }
        }
        let baseline_times = &times_by_server[0];
        let cells = times_by_server.iter().zip(&servers).map(|(times, server)| {
            let ratio = median_ratio(times, baseline_times);
            let resident = server.memory_mib("VmRSS:")?;
            let anonymous = server.memory_mib("RssAnon:")?;
            Ok(format!("{:.1} ({ratio:.1} x), {resident:.1} MiB ({anonymous:.1})", median(times.clone())))
        });
        println!("| {} | {} |", size.name, cells.collect::<Result<Vec<_>>>()?.join(" | "));
        if let Some(column) = previous_column {
            let ratio = median_ratio(&times_by_server[1], &times_by_server[column]);
            changes.push(format!("{:+.1}% for {}", (ratio - 1.0) * 100.0, size.name));
        }
    }
    if !changes.is_empty() {
        println!("\nCPU time of dkron-ha, relative to the {PREVIOUS}: {}", changes.join(", "));
    }
    Ok(())
}

fn pin_to_cpu(cpu: usize) -> Result<()> {
    let mut affinity = CpuSet::new();
    affinity.set(cpu);
    Ok(sched_setaffinity(None, &affinity)?)
}

/// Uses callgrind to count the instructions per request for the two common request sizes, 2 KB and 20 KB. Unlike CPU
/// time, the counts do not depend on the machine's load. The Go webhook is left out, because Go's runtime does not work
/// under callgrind.
pub async fn print_instruction_counts(directory: &Path) -> Result<()> {
    const BATCH_SIZE: u64 = 100;
    let output_flag = format!("--callgrind-out-file={}/%p", directory.display());
    let callgrind = ["valgrind".into(), "--tool=callgrind".into(), output_flag];
    for mut server in start_servers(directory, None, &callgrind).await? {
        let pid = server.process.id().to_string();
        for (dump_number, size) in (1..).zip(&SIZES[..2]) {
            let body = Bytes::from(request_of_size(size.bytes));
            // Send two batches of requests. Reset callgrind's counters after the first, which is a warm-up, and dump
            // them after the second.
            for action in ["--zero", "--dump"] {
                for _ in 0..BATCH_SIZE {
                    server.send_request(&body).await?;
                }
                Command::new("callgrind_control").args([action, &pid]).output()?;
            }
            let dump = std::fs::read_to_string(directory.join(format!("{pid}.{dump_number}")))?;
            let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
            let total: u64 = total.context("the callgrind dump has no totals")?.parse()?;
            println!("{}, {}: {} instructions", server.name, size.name, total / BATCH_SIZE);
        }
    }
    Ok(())
}

/// Starts all servers, and returns them in the order of the table's columns, with the baseline first. `launcher` is a
/// command to run each server under, such as valgrind, and may be empty.
async fn start_servers(directory: &Path, go_program: Option<&Path>, launcher: &[String]) -> Result<Vec<Server>> {
    let path_of = |name: &str| directory.join(name).to_string_lossy().into_owned();
    let cert_dir = path_of("certs");
    let program = std::env::var("DKRON_HA_PROGRAM").unwrap_or_else(|_| env!("CARGO_BIN_EXE_dkron-ha").into());
    let certs_status = Command::new(&program).args(["certs", &cert_dir]).output()?.status;
    ensure!(certs_status.success(), "`{program} certs` failed with {certs_status}");
    let ca_pem = std::fs::read_to_string(directory.join("certs/ca.crt")).context("reading the CA certificate")?;

    let start_dkron_ha = async |name, program: &str| {
        let webhook_port = free_port()?;
        let admin_port = free_port()?;
        let command_line = format!(
            "{program} serve --listen=127.0.0.1 --webhook-port={webhook_port} --admin-port={admin_port} \
             --cert-dir={cert_dir} --watch=never --controller=never --drain=0"
        );
        let args: Vec<String> = command_line.split(' ').map(str::to_owned).collect();
        Server::start(name, &[launcher, &args].concat(), webhook_port, &ca_pem).await
    };
    let mut dkron_ha = start_dkron_ha("dkron-ha", &program).await?;

    // Save one admission response from dkron-ha, so that the other benchmarked servers can imitate it. The baseline
    // server returns that response verbatim, and the kube-rs and Go webhooks add the same values to the pod as its
    // patch does.
    let response = dkron_ha.send_request(&request_of_size(20_000).into()).await?;
    std::fs::write(directory.join("additions"), extract_additions(&response)?.to_string())?;
    std::fs::write(directory.join("response"), &response)?;

    let benchmark_program = std::env::current_exe()?.to_string_lossy().into_owned();
    let mut peers = vec![
        ("baseline", vec![benchmark_program.clone(), "baseline".into()], "response"),
        ("kube-rs", vec![benchmark_program, "kube-rs".into()], "additions"),
    ];
    peers.extend(go_program.map(|path| ("Go", vec![path.to_string_lossy().into_owned()], "additions")));
    let mut servers = Vec::new();
    for (name, mut args, input_file) in peers {
        let port = free_port()?;
        args.extend([port.to_string(), cert_dir.clone(), path_of(input_file)]);
        servers.push(Server::start(name, &[launcher, &args].concat(), port, &ca_pem).await?);
    }
    servers.insert(1, dkron_ha);
    if let Some(archive) = std::env::var_os("DKRON_HA_PREVIOUS_IMAGE_TAR") {
        let program = std::path::Path::new(&archive).with_file_name("amd64/dkron-ha").display().to_string();
        // Measure both builds one after the other, so that they meet the same conditions.
        servers.insert(2, start_dkron_ha(PREVIOUS, &program).await?);
    }
    Ok(servers)
}

fn free_port() -> std::io::Result<u16> {
    Ok(std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// Divides each round's time by the reference's time in that round, and returns the median.
fn median_ratio(times: &[f64], reference_times: &[f64]) -> f64 {
    median(times.iter().zip(reference_times).map(|(time, reference)| time / reference).collect())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
