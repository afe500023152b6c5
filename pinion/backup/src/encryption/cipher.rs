//! Encrypts and decrypts with one key, by the crate `age`.
//!
//! age cannot tell a wrong key from a damaged stanza. So each header has a further stanza with a
//! fingerprint of the key, which other programs ignore. The public key itself is not stored,
//! because it would let the owner of a bucket write files that the key opens.

use super::{BLOCK_BYTES, OpenError, STORED_BLOCK_BYTES};
use age::{DecryptError, Decryptor, EncryptError, Encryptor, Identity, Recipient};
use age_core::format::{FileKey, Stanza};
use std::fmt::Display;
use std::io::{self, Read, Seek, SeekFrom, Write as _};
use std::iter::once;
use std::ops::Range;
use std::sync::Arc;

const STANZA_TAG: &str = "pinion-key-v1";

#[derive(Clone)]
pub(super) struct Cipher {
    identity: Arc<dyn Identity + Send + Sync>,
    recipient: Arc<dyn Recipient + Send + Sync>,
    fingerprint: String,
}

impl Cipher {
    /// Reads a line of a key file, in capitals. The error says what the line is instead.
    pub(super) fn parse(line: &str) -> Result<Self, &'static str> {
        if let Ok(identity) = line.parse::<age::x25519::Identity>() {
            return Ok(Self::new(identity.to_public(), identity));
        }
        if let Ok(identity) = line.parse::<age::pq::Identity>() {
            return Ok(Self::new(identity.to_public(), identity));
        }
        let begins = |starts: &[&str]| starts.iter().any(|start| line.starts_with(start));
        Err(if begins(&["AGE-SECRET-KEY-"]) {
            "has a secret key that is mistyped, cut short or followed by other text"
        } else if begins(&["AGE1"]) {
            "has a public key, but backups need the secret key, also for writing"
        } else if begins(&["AGE-ENCRYPTION.ORG/", "-----BEGIN AGE "]) {
            "begins an encrypted file; open it with `age --decrypt` first"
        } else if begins(&["AGE-PLUGIN-"]) {
            "has the key of a plugin, which is not supported"
        } else if begins(&["-----BEGIN ", "SSH-"]) {
            "begins a key or a certificate of SSH or TLS, which is not supported"
        } else {
            "is neither a comment nor a secret key of age"
        })
    }

    fn new(
        recipient: impl Recipient + Display + Send + Sync + 'static,
        identity: impl Identity + Send + Sync + 'static,
    ) -> Self {
        let hash = blake3::hash(recipient.to_string().as_bytes());
        let fingerprint = hash.to_hex().chars().take(16).collect();
        Self { identity: Arc::new(identity), recipient: Arc::new(recipient), fingerprint }
    }

    pub(super) fn encrypt(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        let encryptor = Encryptor::with_recipients(once(self as &dyn Recipient));
        let encryptor = encryptor.map_err(|_| io::Error::other("the key cannot encrypt"))?;
        // The tags add one byte in 4,096, and the header less than 4 KiB.
        let file = Vec::with_capacity(plain.len() + plain.len() / 4096 + 4096);
        let mut writer = encryptor.wrap_output(file)?;
        writer.write_all(plain)?;
        writer.finish()
    }

    /// Decrypts a range, as far as the file reaches. `blocks` begin with that of its first byte.
    pub(super) fn decrypt(
        &self,
        header: &[u8],
        blocks: &[u8],
        range: Range<u64>,
    ) -> Result<Vec<u8>, OpenError> {
        let block = range.start / BLOCK_BYTES;
        let blocks_at = header.len() as u64 + block * STORED_BLOCK_BYTES;
        let opened = Decryptor::new(Excerpt { header, blocks, blocks_at, position: 0 })
            .and_then(|file| file.decrypt(once(&*self.identity as &dyn Identity)));
        let mut reader = opened.map_err(|error| match error {
            DecryptError::NoMatchingKeys if !self.is_named_in(header) => OpenError::WrongKey,
            _ => OpenError::Damaged,
        })?;
        let mut read = || -> io::Result<_> {
            if range.start > 0 {
                // A seek to the start of a block that is not loaded would read the file's end.
                reader.seek(SeekFrom::Start(block * BLOCK_BYTES + 1))?;
                reader.seek(SeekFrom::Start(range.start))?;
            }
            let mut plain = Vec::with_capacity(blocks.len());
            reader.by_ref().take(range.end - range.start).read_to_end(&mut plain)?;
            Ok(plain)
        };
        read().map_err(|_| OpenError::Damaged)
    }

    fn is_named_in(&self, header: &[u8]) -> bool {
        header.windows(self.fingerprint.len()).any(|bytes| bytes == self.fingerprint.as_bytes())
    }
}

impl Recipient for Cipher {
    #[expect(clippy::disallowed_types, reason = "the trait names this set")]
    fn wrap_file_key(
        &self,
        file_key: &FileKey,
    ) -> Result<(Vec<Stanza>, std::collections::HashSet<String>), EncryptError> {
        let (mut stanzas, labels) = self.recipient.wrap_file_key(file_key)?;
        let args = vec![self.fingerprint.clone()];
        stanzas.push(Stanza { tag: STANZA_TAG.to_owned(), args, body: Vec::new() });
        Ok((stanzas, labels))
    }
}

/// A file of which only the header and some blocks are in memory. Elsewhere a read gives no bytes.
struct Excerpt<'a> {
    header: &'a [u8],
    blocks: &'a [u8],
    blocks_at: u64,
    position: u64,
}

impl Read for Excerpt<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (piece, offset) = match self.position.checked_sub(self.blocks_at) {
            Some(offset) => (self.blocks, offset),
            None => (self.header, self.position),
        };
        let rest = usize::try_from(offset).ok().and_then(|offset| piece.get(offset..));
        let count = rest.unwrap_or_default().read(buffer)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl Seek for Excerpt<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = match to {
            SeekFrom::Start(position) => position,
            SeekFrom::Current(offset) => self.position.saturating_add_signed(offset),
            SeekFrom::End(_) => return Err(io::ErrorKind::Unsupported.into()),
        };
        Ok(self.position)
    }
}
