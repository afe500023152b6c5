//! The methods of `Raw` whose answer is data.

use crate::OperationKind;

/// A method of `Raw` whose answer is data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the schema describes the methods")]
pub enum RawMethod {
    Get = 0,
    Put = 1,
    Delete = 2,
    Batch = 3,
    BatchGet = 4,
    BatchPut = 5,
    BatchDelete = 6,
    DeleteRange = 7,
    Scan = 8,
    CompareAndSwap = 9,
    GetTtl = 10,
}

impl RawMethod {
    /// All of them, in the order of their numbers.
    pub const ALL: [Self; 11] = [
        Self::Get,
        Self::Put,
        Self::Delete,
        Self::Batch,
        Self::BatchGet,
        Self::BatchPut,
        Self::BatchDelete,
        Self::DeleteRange,
        Self::Scan,
        Self::CompareAndSwap,
        Self::GetTtl,
    ];

    /// The method of this number, if there is one.
    #[inline]
    pub fn of(number: u16) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    /// The method that does one operation of this kind.
    #[inline]
    pub fn of_operation(kind: OperationKind<'_>) -> Self {
        match kind {
            OperationKind::Get => Self::Get,
            OperationKind::Put { .. } => Self::Put,
            OperationKind::Delete => Self::Delete,
        }
    }

    /// The schema's number of the method.
    #[inline]
    pub const fn number(self) -> u16 {
        self as u16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_lead_back_to_the_method() {
        for method in RawMethod::ALL {
            assert_eq!(RawMethod::of(method.number()), Some(method));
        }
        assert_eq!(RawMethod::of(11), None);
    }
}
