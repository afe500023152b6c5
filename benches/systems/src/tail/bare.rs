//! The bare server: it writes what has arrived, syncs, and answers. No durable server does less, so
//! its latency is that of the machine.

use crate::resp::client::{COMMAND_BYTES, REPLY};
use anyhow::Result;
use clap::Args;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

/// The most bytes of one write.
const BUFFER_BYTES: usize = 1 << 20;
/// The file is written first and then used as a ring, so that a sync changes no metadata.
const FILE_BYTES: u64 = 16 << 20;

/// Where the server listens and writes.
#[derive(Args)]
pub(crate) struct BareArguments {
    /// Its address
    #[arg(long)]
    listen: String,
    /// Its log
    #[arg(long)]
    file: PathBuf,
}

/// Serves one connection after the other, until it is killed.
pub(crate) fn run(arguments: &BareArguments) -> Result<()> {
    let mut file = File::create(&arguments.file)?;
    // Large writes would give the cache large pages, and each sync would write a whole one.
    for _ in 0..FILE_BYTES / 4096 {
        file.write_all(&[1; 4096])?;
    }
    file.sync_all()?;
    let listener = TcpListener::bind(&arguments.listen)?;
    println!("ready listen={}", listener.local_addr()?);
    listener.incoming().try_for_each(|stream| serve(stream?, &file))
}

fn serve(mut stream: TcpStream, file: &File) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut buffer: Vec<u8> = vec![0; BUFFER_BYTES];
    let mut offset: u64 = 0;
    let mut unanswered_bytes: usize = 0;
    while let size @ 1.. = stream.read(&mut buffer)? {
        if offset + size as u64 > FILE_BYTES {
            offset = 0;
        }
        file.write_all_at(&buffer[..size], offset)?;
        file.sync_data()?;
        offset += size as u64;
        unanswered_bytes += size;
        stream.write_all(&REPLY.repeat(unanswered_bytes / COMMAND_BYTES))?;
        unanswered_bytes %= COMMAND_BYTES;
    }
    Ok(())
}
