//! Rounds in which every server answers the same, and the table of what it took them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use hyper::body::Bytes;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::reviews::{content, review};
use super::server::Server;

/// Sizes of the reviews, and how many of them take as long as one of 20 KB.
const SIZES: [(&str, usize, f64); 4] =
    [("2 KB", 2_000, 2.0), ("20 KB", 20_000, 1.0), ("200 KB", 200_000, 0.12), ("2 MB", 2_000_000, 0.015)];

/// Measures all peers, and prints the table.
pub async fn table(directory: &Path, go: Option<&Path>, rounds: usize, requests: usize) -> Result<()> {
    let allowed = sched_getaffinity(None)?;
    let processors: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|number| allowed.is_set(*number)).collect();
    // Servers inherit it.
    run_on(processors[0])?;
    let mut servers = start(directory, go, &[]).await?;
    run_on(processors[processors.len() - 1])?;
    println!(
        "µs of processor time for a review, median of {rounds} rounds, how often the floor's, and resident memory (not of files)\n"
    );
    println!("| review | {} |", servers.iter().map(|server| server.name).collect::<Vec<_>>().join(" | "));
    println!("| --- |{}", " --- |".repeat(servers.len()));
    for (name, size, share) in SIZES {
        let body = Bytes::from(review(size));
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss)]
        let count = (requests as f64 * share).ceil() as usize;
        let mut took = vec![Vec::new(); servers.len()];
        // The first round warms.
        for round in 0..=rounds {
            for (server, took) in servers.iter_mut().zip(&mut took) {
                let before = server.time()?;
                for _ in 0..count {
                    server.ask(&body).await?;
                }
                #[allow(clippy::cast_precision_loss)]
                took.extend((round > 0).then_some((server.time()? - before) / count as f64));
            }
        }
        let floor = took[0].clone();
        let cells = took.iter().zip(&servers).map(|(took, server)| {
            let ratio = median(took.iter().zip(&floor).map(|(took, floor)| took / floor).collect());
            let (resident, own) = (server.memory("VmRSS:")?, server.memory("RssAnon:")?);
            Ok(format!("{:.1} ({ratio:.1} x), {resident:.1} MiB ({own:.1})", median(took.clone())))
        });
        println!("| {name} | {} |", cells.collect::<Result<Vec<_>>>()?.join(" | "));
    }
    Ok(())
}

fn run_on(processor: usize) -> Result<()> {
    let mut only = CpuSet::new();
    only.set(processor);
    Ok(sched_setaffinity(None, &only)?)
}

/// Instructions for a review of the two usual sizes, by callgrind: the same on a busy machine. Go's runtime does not run under it.
pub async fn instructions(directory: &Path) -> Result<()> {
    const REVIEWS: u64 = 100;
    let file = format!("--callgrind-out-file={}/%p", directory.display());
    for mut server in start(directory, None, &["valgrind".into(), "--tool=callgrind".into(), file]).await? {
        let id = server.process.id().to_string();
        for (dump, (name, size, _)) in (1..).zip(&SIZES[..2]) {
            let body = Bytes::from(review(*size));
            for then in ["--zero", "--dump"] {
                for _ in 0..REVIEWS {
                    server.ask(&body).await?;
                }
                Command::new("callgrind_control").args([then, &id]).output()?;
            }
            let counted = std::fs::read_to_string(directory.join(format!("{id}.{dump}")))?;
            let total: u64 =
                counted.lines().find_map(|line| line.strip_prefix("totals: ")).context("no total")?.parse()?;
            println!("{}, {name}: {} instructions", server.name, total / REVIEWS);
        }
    }
    Ok(())
}

/// The floor, the project, and the peers, which add what the project adds.
async fn start(directory: &Path, go: Option<&Path>, under: &[String]) -> Result<Vec<Server>> {
    let at = |name: &str| directory.join(name).to_string_lossy().into_owned();
    let project = &std::env::var("DKRON_HA_PROGRAM").unwrap_or_else(|_| env!("CARGO_BIN_EXE_dkron-ha").into());
    ensure!(Command::new(project).args(["certs", &at("certs")]).output()?.status.success(), "no certificates");
    let authority = std::fs::read_to_string(directory.join("certs/ca.crt")).context("the authority")?;
    let port = || Ok::<_, std::io::Error>(std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port());

    let (own, admin) = (port()?, port()?);
    let serve = format!(
        "{project} serve --listen=127.0.0.1 --webhook-port={own} --admin-port={admin} --cert-dir={} --watch=never --controller=never \
         --drain=0",
        at("certs")
    );
    let words: Vec<String> = serve.split(' ').map(str::to_owned).collect();
    let mut project = Server::start("dkron-ha", &[under, &words].concat(), own, &authority).await?;
    let answer = project.ask(&review(20_000).into()).await?;
    std::fs::write(directory.join("content"), content(&answer)?.to_string())?;
    std::fs::write(directory.join("answer"), &answer)?;

    let this = std::env::current_exe()?.to_string_lossy().into_owned();
    let mut peers = vec![
        ("floor", vec![this.clone(), "floor".into()], "answer"),
        ("kube-rs", vec![this, "typed".into()], "content"),
    ];
    peers.extend(go.map(|go| ("Go", vec![go.to_string_lossy().into_owned()], "content")));
    let mut servers = Vec::new();
    for (name, mut words, file) in peers {
        let port = port()?;
        words.extend([port.to_string(), at("certs"), at(file)]);
        servers.push(Server::start(name, &[under, &words].concat(), port, &authority).await?);
    }
    servers.insert(1, project);
    Ok(servers)
}

fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_by(f64::total_cmp);
    numbers[numbers.len() / 2]
}
