//! Builds the images that pods need, as archives that each node's containerd imports. The cluster has no registry.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::assets::{Assets, BUSYBOX};

/// The name of the dkron image that the suite builds. It is the name of an official image, so that ordinary dkron
/// manifests work unchanged.
pub const DKRON: &str = "dkron/dkron:4.2.1";

/// The name of the image that the suite builds from `DKRON_BIN_V4_1`, if that is set.
pub const DKRON_4_1: &str = "dkron/dkron:4.1.2";

/// Another name for [`DKRON`], from which the webhook cannot tell that it is dkron.
pub const UNRECOGNISED: &str = "example.test/scheduler:1";

/// The name of the simulated Dkron Pro image that the suite builds. It is the name of an official Dkron Pro image.
pub const DKRON_PRO: &str = "registry.gitlab.com/distribworks/dkron-pro:4.2.1";

/// The name that `image/pack` gives to the dkron-ha image.
pub const DKRON_HA: &str = concat!("dkron-ha:", env!("CARGO_PKG_VERSION"));

/// The image of the release before the current one.
pub const DKRON_HA_PREVIOUS: &str = "dkron-ha:previous";

/// The sandbox image, whose container only sleeps to keep a pod's namespaces alive.
pub const PAUSE: &str = "docker.io/tier/pause:1";

/// The path of the dkron program, relative to the root of its image.
const DKRON_PATH: &str = "usr/local/bin/dkron";

/// The only time zone in the dkron image, apart from UTC. It has no daylight saving time.
pub const TIME_ZONE: &str = "Asia/Kathmandu";

/// How many seconds [`TIME_ZONE`] is ahead of UTC.
pub const TIME_ZONE_OFFSET: u64 = (5 * 60 + 45) * 60;

/// The commands that jobs, hooks and scenarios run in containers.
const BUSYBOX_APPLETS: [&str; 9] = ["sh", "true", "sleep", "cat", "date", "hostname", "nslookup", "wget", "kill"];

/// An image archive for containerd to import.
pub struct Archive {
    pub path: PathBuf,
    /// The name to give to the image, if the archive does not contain the right one.
    pub import_as: Option<&'static str>,
}

pub struct Images {
    /// The archives, in the order in which they must be imported.
    pub archives: Vec<Archive>,
}

impl Images {
    /// Builds the pause, dkron and Dkron Pro images in `directory`. The dkron-ha images exist already.
    pub fn build(assets: &Assets, directory: &Path) -> Result<Self> {
        let named = |path| Archive { path, import_as: None };
        let current_name = (!has_containerd_name(&assets.image)?).then_some(DKRON_HA);
        let dkron = build_dkron(&assets.dkron, DKRON, directory)?;
        let archives = [
            // An earlier release can have the same name in its archive as the current one. The last import keeps it.
            assets.previous_release_image.clone().map(|path| Archive { path, import_as: Some(DKRON_HA_PREVIOUS) }),
            Some(Archive { path: assets.image.clone(), import_as: current_name }),
            Some(named(build_pause(directory)?)),
            Some(named(dkron.clone())),
            Some(Archive { path: dkron, import_as: Some(UNRECOGNISED) }),
            assets.dkron_4_1.as_ref().map(|dkron| build_dkron(dkron, DKRON_4_1, directory)).transpose()?.map(named),
            Some(named(build_dkron_pro(assets, directory)?)),
        ];
        Ok(Self { archives: archives.into_iter().flatten().collect() })
    }
}

/// Whether containerd finds the image's full name in an OCI archive. If so, the same name must not be passed to the import,
/// which would then fail.
fn has_containerd_name(archive: &Path) -> Result<bool> {
    let output = Command::new("tar").arg("-xOf").arg(archive).arg("index.json").output().context("running tar")?;
    ensure!(output.status.success(), "{} is not an OCI archive: it has no index.json", archive.display());
    let index: Value = serde_json::from_slice(&output.stdout).context("parsing the image's index.json")?;
    let annotations = &index["manifests"][0]["annotations"];
    // buildah puts the name into the OCI annotation, and `image/pack` into containerd's own.
    let has_full_name = annotations["org.opencontainers.image.ref.name"] == qualified_name(DKRON_HA);
    Ok(has_full_name || annotations["io.containerd.image.name"].is_string())
}

/// Expands a short Docker Hub name, which the kubelet does by itself but `ctr` does not.
pub fn qualified_name(name: &str) -> String {
    if name.contains('/') { name.to_owned() } else { format!("docker.io/library/{name}") }
}

/// Builds an image like the official one since dkron 3.2: the entry point is `/usr/local/bin/dkron`, and there is no
/// working directory. A static busybox replaces Alpine.
fn build_dkron(program: &Path, name: &str, directory: &Path) -> Result<PathBuf> {
    let rootfs = create_rootfs(directory, if name == DKRON { "dkron" } else { "older-dkron" })?;
    install_program(program, &rootfs.join(DKRON_PATH))?;
    // dkron rejects a job whose time zone has no file. Few scenarios have such a job, so the host may lack it.
    let zone_file = Path::new("usr/share/zoneinfo").join(TIME_ZONE);
    let host_zone_file = Path::new("/").join(&zone_file);
    if host_zone_file.exists() {
        install_program(&host_zone_file, &rootfs.join(zone_file))?;
    }
    pack(directory, &rootfs, &format!("docker.io/{name}"), &json!([format!("/{DKRON_PATH}")]))
}

/// Builds an image whose entry point is the fake Dkron Pro, which adds TLS and a password in front of the suite's
/// dkron.
fn build_dkron_pro(assets: &Assets, directory: &Path) -> Result<PathBuf> {
    let rootfs = create_rootfs(directory, "dkron-pro")?;
    install_program(&assets.fake_dkron, &rootfs.join(DKRON_PATH))?;
    install_program(&assets.dkron, &rootfs.join("usr/lib/dkron/dkron"))?;
    pack(directory, &rootfs, DKRON_PRO, &json!([format!("/{DKRON_PATH}")]))
}

fn build_pause(directory: &Path) -> Result<PathBuf> {
    let rootfs = create_rootfs(directory, "pause")?;
    pack(directory, &rootfs, PAUSE, &json!(["/bin/busybox", "sleep", "2147483647"]))
}

/// Creates a minimal root filesystem with busybox.
fn create_rootfs(directory: &Path, name: &str) -> Result<PathBuf> {
    let rootfs = directory.join("images").join(name);
    for subdirectory in ["bin", "etc", "tmp"] {
        fs::create_dir_all(rootfs.join(subdirectory)).context("creating a root filesystem")?;
    }
    fs::set_permissions(rootfs.join("tmp"), fs::Permissions::from_mode(0o1777))?;
    fs::write(rootfs.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\n").context("writing passwd")?;
    install_program(Path::new(BUSYBOX), &rootfs.join("bin/busybox"))?;
    for applet in BUSYBOX_APPLETS {
        symlink("busybox", rootfs.join("bin").join(applet)).context("linking a busybox applet")?;
    }
    Ok(rootfs)
}

fn install_program(program: &Path, destination: &Path) -> Result<()> {
    fs::create_dir_all(destination.parent().context("the destination has no parent directory")?)?;
    fs::copy(program, destination).with_context(|| format!("copying {}", program.display()))?;
    Ok(fs::set_permissions(destination, fs::Permissions::from_mode(0o755))?)
}

/// Packs `rootfs` into an image archive, deletes `rootfs`, and returns the archive's path. The format is that of
/// `docker save`, which needs only one digest.
fn pack(directory: &Path, rootfs: &Path, name: &str, entry_point: &Value) -> Result<PathBuf> {
    let staging = rootfs.with_extension("image");
    fs::create_dir_all(&staging)?;
    let layer = staging.join("layer.tar");
    create_tar(rootfs, &layer, &["."])?;
    let config = json!({
        "architecture": "amd64",
        "os": "linux",
        "config": {
            "Entrypoint": entry_point,
            "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", sha256(&layer)?)]},
    });
    fs::write(staging.join("config.json"), config.to_string())?;
    let manifest = json!([{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]);
    fs::write(staging.join("manifest.json"), manifest.to_string())?;
    let file_name = rootfs.file_name().context("the root filesystem's path has no name")?;
    let archive = directory.join("images").join(file_name).with_extension("tar");
    create_tar(&staging, &archive, &["manifest.json", "config.json", "layer.tar"])?;
    fs::remove_dir_all(&staging)?;
    fs::remove_dir_all(rootfs)?;
    Ok(archive)
}

fn create_tar(source_dir: &Path, archive: &Path, members: &[&str]) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.arg("-C").arg(source_dir).args(["--owner=0", "--group=0", "--numeric-owner", "-cf"]).arg(archive).args(members);
    ensure!(tar.status().context("running tar")?.success(), "tar failed to create {}", archive.display());
    Ok(())
}

fn sha256(file: &Path) -> Result<String> {
    let output = Command::new("sha256sum").arg(file).output().context("running sha256sum")?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let digest = stdout.split(' ').next().filter(|digest| digest.len() == 64);
    digest.map(str::to_owned).context("sha256sum printed no digest")
}
