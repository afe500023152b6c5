//! One run of QEMU, judged by the lines on the guest's console.
//!
//! | line | meaning |
//! | --- | --- |
//! | `@note TEXT` | progress, which is shown |
//! | `@throttle DISK BYTES` | limit the disk's writes a second, or not with 0; answer with a line |
//! | `@passed` | all checks hold |
//! | `@failed` | a check has failed, and the lines before say why |

use super::debian::Architecture;
use super::folder;
use crate::{setup, shell};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// How long a guest may take. Its script has shorter limits, so this ends only a kernel that hangs.
const RUN_MAX: Duration = Duration::from_mins(30);
/// How many of the console's last lines a failure shows.
const LINES_SHOWN: usize = 80;
/// While an emulated processor works, its clock advances by 4 ns an instruction. So other work on
/// the host does not count as the guest's processor time.
const EMULATED: &str = "-icount shift=2";

/// A machine without a network.
pub(super) struct Qemu<'a> {
    pub(super) name: &'a str,
    pub(super) architecture: Architecture,
    pub(super) kernel: &'a Path,
    pub(super) initrd: &'a Path,
    /// The end of the kernel's command line.
    pub(super) init: &'a str,
    pub(super) disks: &'a [Disk],
}

pub(super) struct Disk {
    /// The serial number, by which the guest finds the disk.
    pub(super) name: &'static str,
    pub(super) bus: Bus,
    pub(super) image: PathBuf,
}

#[derive(Clone, Copy)]
pub(super) enum Bus {
    Nvme,
    Virtio,
}

impl Qemu<'_> {
    pub(super) fn run(&self) -> Result<()> {
        // A path under target/ may be too long for a socket.
        let sockets = tempfile::tempdir()?;
        let monitor = sockets.path().join("qmp");
        let log = folder("logs")?.join(format!("{}.log", self.name));
        let file = File::create(&log)?;
        let (mut qemu, console) = shell::spawn(self.command(&monitor)?.stdin(Stdio::piped()))?;
        let input = qemu.stdin.take().context("QEMU has no input")?;
        let outcome = self.follow(console, input, &monitor, file);
        qemu.kill()?;
        qemu.wait()?;
        if outcome.is_err() {
            let text = fs::read_to_string(&log)?;
            let lines: Vec<_> = text.lines().collect();
            eprintln!("{}", lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n"));
        }
        outcome.with_context(|| log.display().to_string())
    }

    fn command(&self, monitor: &Path) -> Result<Command> {
        // Within a virtual machine, `/dev/kvm` may open and still be unable to boot a kernel.
        let has_kvm = std::env::var_os("PINION_KVM").is_some();
        let (package, program, console) = match self.architecture {
            Architecture::Amd64 => ("qemu-system-x86", "qemu-system-x86_64", "ttyS0"),
            Architecture::Arm64 => ("qemu-system-arm", "qemu-system-aarch64", "ttyAMA0"),
        };
        setup::debian(&[package])?;
        let mut qemu = Command::new(program);
        let (board, online) = match self.architecture {
            Architecture::Amd64 if has_kvm => ("-enable-kvm -cpu host".to_owned(), 2),
            Architecture::Amd64 => (format!("{EMULATED} -cpu Nehalem"), 1),
            Architecture::Arm64 => (format!("{EMULATED} -cpu neoverse-n1 -machine virt"), 1),
        };
        // virtio gets a poll queue only if there is a second processor, which may be offline.
        qemu.args(board.split(' ')).args(["-smp", "2", "-m", "1024"]);
        qemu.args(["-nodefaults", "-no-reboot", "-display", "none"]);
        qemu.args(["-serial", "stdio", "-qmp"]);
        qemu.arg(format!("unix:{},server=on,wait=off", escape(monitor)));
        // The kernel's check of its timer fails on a busy host. With fixed addresses, QEMU
        // translates a program only once.
        let options = "quiet panic=-1 mitigations=off no_timer_check norandmaps cryptomgr.notests";
        qemu.arg("-kernel").arg(self.kernel).arg("-initrd").arg(self.initrd);
        qemu.args([
            "-append",
            &format!("console={console} maxcpus={online} {options} {}", self.init),
        ]);
        for Disk { name, bus, image } in self.disks {
            let device = match bus {
                Bus::Nvme => "nvme",
                Bus::Virtio => "virtio-blk-pci,num-queues=2",
            };
            let drive = format!("id={name},file={},format=raw,if=none,cache=unsafe", escape(image));
            qemu.args(["-drive", &drive, "-device"]);
            qemu.arg(format!("{device},drive={name},serial={name}"));
        }
        Ok(qemu)
    }

    /// Logs and answers the console's lines, until the guest gives its verdict.
    fn follow(
        &self,
        console: PipeReader,
        mut input: ChildStdin,
        monitor: &Path,
        mut log: File,
    ) -> Result<()> {
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            BufReader::new(console).split(b'\n').try_for_each(|l| sender.send(l))
        });
        let started = Instant::now();
        while let Ok(line) = lines.recv_timeout(RUN_MAX.saturating_sub(started.elapsed())) {
            let line = String::from_utf8_lossy(&line?).into_owned();
            writeln!(log, "{:6.1} {}", started.elapsed().as_secs_f64(), line.trim_end())?;
            match line.split_whitespace().collect::<Vec<_>>().as_slice() {
                ["@note", words @ ..] => println!("{}: {}", self.name, words.join(" ")),
                ["@throttle", disk, bytes] => {
                    throttle(monitor, disk, bytes.parse()?)?;
                    writeln!(input)?;
                }
                ["@passed"] => return Ok(()),
                ["@failed"] => bail!("a check failed"),
                _ => {}
            }
        }
        bail!("the machine gave no verdict in {} s", started.elapsed().as_secs())
    }
}

/// Limits the bytes that a disk writes in a second, through the QEMU Machine Protocol.
fn throttle(monitor: &Path, disk: &str, bytes: u64) -> Result<()> {
    let socket = UnixStream::connect(monitor).context("cannot reach QEMU's monitor")?;
    socket.set_read_timeout(Some(RUN_MAX))?;
    let limit = json!({"execute": "block_set_io_throttle", "id": "limit", "arguments": {
        "device": disk, "bps_wr": bytes,
        "bps": 0, "bps_rd": 0, "iops": 0, "iops_rd": 0, "iops_wr": 0,
    }});
    (&socket).write_all(format!("{}{limit}", json!({"execute": "qmp_capabilities"})).as_bytes())?;
    for line in BufReader::new(&socket).lines() {
        let answer: Value = serde_json::from_str(&line?)?;
        ensure!(answer["error"].is_null(), "QEMU did not throttle {disk}: {answer}");
        if answer["id"] == "limit" {
            return Ok(());
        }
    }
    bail!("QEMU has closed its monitor")
}

/// A path as the value of an option, in which commas separate.
fn escape(path: &Path) -> String {
    path.to_string_lossy().replace(',', ",,")
}
