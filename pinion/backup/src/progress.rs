//! What a long operation tells its caller meanwhile.

/// News of a backup, a restore or a verification.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The checks are done, and the work begins. It has so many steps: regions for a backup, and
    /// bytes otherwise. After a continued backup, the count begins again for the new one.
    Planned(u64),
    /// So many more steps are done.
    Advanced(u64),
    /// A backup has read so many more bytes of keys and values.
    Read(u64),
    /// A backup that was interrupted is finished first, and becomes the base of the new one.
    Continued,
    /// Something that the user should know, as a sentence.
    Notice(String),
}

/// Receives the events.
pub(crate) type Observer<'a> = &'a dyn Fn(Event);
