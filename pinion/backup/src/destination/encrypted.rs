//! The files of a destination that has keys. Its callers see the offsets and sizes of plain files.

use super::{Destination, failed};
use crate::encryption::{HEADER_BYTES_MAX, Keys, Layout, OpenError, is_encrypted};
use crate::format::MAGIC;
use crate::{EncryptionKey, Error, FormatError};
use bytes::Bytes;
use futures_util::future::try_join;
use std::ops::Range;
use std::rc::Rc;

impl Destination {
    /// Encrypts all new files with the first of these keys, temporary files included. Files of any
    /// of the keys are read, and so are files that are not encrypted.
    #[must_use]
    pub fn with_keys(self, keys: impl IntoIterator<Item = EncryptionKey>) -> Self {
        Self { keys: Keys::new(keys), layouts: Rc::default(), ..self }
    }

    /// Reads only encrypted files, if it has keys. Writing a plain file needs no key, so anyone
    /// with write access could otherwise choose the data of a restore.
    #[must_use]
    pub fn encrypted_only(self) -> Self {
        Self { refuses_plain: !self.keys.is_empty(), layouts: Rc::default(), ..self }
    }

    /// Checks the first bytes of a stored file for [`Self::encrypted_only`].
    fn check_is_admitted(&self, path: &str, start: &[u8]) -> Result<(), Error> {
        if !self.refuses_plain || is_encrypted(start) {
            Ok(())
        } else if start.starts_with(MAGIC) {
            Err(Error::NotEncrypted { file: self.locate(path) })
        } else {
            Err(OpenError::Damaged.of_file(self.locate(path)))
        }
    }

    pub(crate) fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The stored form of a file. A write that is repeated must have the same one.
    pub(crate) fn seal(&self, path: &str, plain: Bytes) -> Result<Bytes, Error> {
        self.keys.seal(plain).map_err(failed("encrypt", self.locate(path)))
    }

    /// The index of the key of a file that was read before. `None` if it is not encrypted.
    pub(crate) async fn key_of(&self, path: &str) -> Result<Option<usize>, Error> {
        if self.keys.is_empty() {
            return Ok(None);
        }
        let found = self.keys.examine(&self.get_stored(path, None).await?);
        Ok(found.map_err(|why| why.of_file(self.locate(path)))?.map(|(key, _)| key))
    }

    /// Whether a file can be read, and begins as plain ones do.
    pub(crate) async fn is_plain(&self, path: &str) -> bool {
        let start = self.get_stored(path, Some(0..MAGIC.len() as u64)).await;
        start.is_ok_and(|start| start.starts_with(MAGIC))
    }

    /// Whether a file that was read before is encrypted as new files are, or is plain as they are.
    pub(crate) async fn has_current_key(&self, path: &str) -> Result<bool, Error> {
        Ok(self.keys.is_empty() || self.key_of(path).await? == Some(0))
    }

    /// The plain size of a file that is listed with `file_bytes`. Headers differ in their lengths,
    /// so with keys the first call for a file reads its header.
    pub(crate) async fn plain_bytes(&self, path: &str, file_bytes: u64) -> Result<u64, Error> {
        if self.keys.is_empty() || file_bytes == 0 {
            return Ok(file_bytes);
        }
        Ok(self.layout(path, file_bytes).await?.map_or(file_bytes, Layout::plain_bytes))
    }

    pub(super) async fn get_whole(&self, path: &str) -> Result<Bytes, Error> {
        let file = self.get_stored(path, None).await?;
        self.check_is_admitted(path, &file)?;
        self.keys.open(file).map_err(|why| why.of_file(self.locate(path)))
    }

    pub(super) async fn get_range(&self, path: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let known = self.layouts.borrow().get(path).copied();
        let layout = match known {
            Some(layout) => layout,
            None => self.layout(path, self.get_stored(path, None).await?.len() as u64).await?,
        };
        let Some(layout) = layout else { return self.get_stored(path, Some(range)).await };
        let header = self.get_stored(path, Some(0..layout.header_bytes));
        let blocks = self.get_stored(path, Some(layout.blocks_of(&range)));
        let (header, blocks) = try_join(header, blocks).await?;
        match self.keys.decrypt(&header, &blocks, range.clone()) {
            Ok((_, plain)) if plain.len() as u64 == range.end - range.start => Ok(plain),
            Ok(_) => Err(self.damaged(path, FormatError::CutShort)),
            Err(why) => Err(why.of_file(self.locate(path))),
        }
    }

    async fn layout(&self, path: &str, file_bytes: u64) -> Result<Option<Layout>, Error> {
        let known = self.layouts.borrow().get(path).copied();
        if let Some(layout) = known.filter(|it| it.is_none_or(|it| it.file_bytes == file_bytes)) {
            return Ok(layout);
        }
        let start = self.get_stored(path, Some(0..file_bytes.min(HEADER_BYTES_MAX))).await?;
        self.check_is_admitted(path, &start)?;
        let found = self.keys.examine(&start).map_err(|why| why.of_file(self.locate(path)))?;
        let layout = found.map(|(_, header_bytes)| Layout { header_bytes, file_bytes });
        self.layouts.borrow_mut().insert(path.to_owned(), layout);
        Ok(layout)
    }
}
