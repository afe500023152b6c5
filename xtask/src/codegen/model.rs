//! The calls and structs that a thin client uses, as plain data: what a back end gets.
//!
//! A back end names its methods, and gets the structs that these can reach. All names are unique,
//! because each begins with its schema's file: `RawGetRequest`, `TxnError`. The implicit structs of
//! a method are named after it: `TransactionGetParams`, `PinionLimitsResults`.

mod load;

pub(super) use load::Schemas;

/// The part of the schemas that one client uses.
pub(super) struct Model {
    pub(super) methods: Vec<Method>,
    /// A struct comes after all that it contains. No struct contains itself, so the depth of a
    /// reader is bounded by the schema.
    pub(super) structs: Vec<Struct>,
    pub(super) enums: Vec<Enum>,
}

pub(super) struct Method {
    /// As in the schema, such as `Raw`.
    pub(super) interface: String,
    pub(super) interface_id: u64,
    /// As in the schema, such as `batchGet`.
    pub(super) name: String,
    pub(super) number: u16,
    /// The names of two structs. A streaming method's results are the empty `StreamResult`.
    pub(super) params: String,
    pub(super) results: String,
}

pub(super) struct Struct {
    pub(super) name: String,
    pub(super) data_words: u16,
    pub(super) pointers: u16,
    pub(super) body: Body,
}

/// The fields of a struct, or of a group within it. All offsets count from the struct's start.
pub(super) struct Body {
    /// Where the 16 bits of the union's discriminant are, in bytes, if there is a union.
    pub(super) discriminant_offset: Option<u32>,
    /// In the order of their numbers.
    pub(super) fields: Vec<Field>,
}

pub(super) struct Field {
    /// As in the schema, such as `timeoutMs`.
    pub(super) name: String,
    /// Set for a member of the union.
    pub(super) discriminant: Option<u16>,
    pub(super) kind: Kind,
}

pub(super) enum Kind {
    Void,
    /// Its default is false.
    Bool {
        offset_bits: u32,
    },
    /// The wire has the value's bits XOR `default_bits`.
    Number {
        number: Number,
        offset_bytes: u32,
        default_bits: u64,
    },
    /// It has 16 bits, and its default is 0.
    Enum {
        name: String,
        offset_bytes: u32,
    },
    /// `index` counts within the pointer section. Its default is null.
    Pointer {
        index: u32,
        target: Target,
    },
    /// A group, or a named union.
    Group(Body),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Number {
    UInt16,
    UInt32,
    UInt64,
    Int64,
}

pub(super) enum Target {
    Data,
    Text,
    Struct(String),
    /// An index into the message's table of capabilities.
    Capability,
    DataList,
    TextList,
    UInt64List,
    StructList(String),
}

pub(super) struct Enum {
    pub(super) name: String,
    /// As in the schema, in the order of their numbers.
    pub(super) values: Vec<String>,
}

impl Model {
    /// # Panics
    ///
    /// If the name is not from this model.
    pub(super) fn struct_named(&self, name: &str) -> &Struct {
        self.structs.iter().find(|it| it.name == name).expect("a model has all of its structs")
    }
}

impl Body {
    /// The members of the union, each with its discriminant.
    pub(super) fn members(&self) -> impl Iterator<Item = (&Field, u16)> {
        self.fields.iter().filter_map(|field| Some((field, field.discriminant?)))
    }
}

impl Number {
    pub(super) fn bytes(self) -> u32 {
        match self {
            Self::UInt16 => 2,
            Self::UInt32 => 4,
            Self::UInt64 | Self::Int64 => 8,
        }
    }
}

/// `batchGet` as `BatchGet`.
pub(super) fn capitalized(name: &str) -> String {
    let mut letters = name.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}
