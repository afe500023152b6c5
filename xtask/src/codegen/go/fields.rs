//! The Go types of fields, and the statements that write and read them.

use super::{block, group_name, indented, member};
use crate::codegen::model::{Body, Field, Kind, Model, Number, Struct, Target, capitalized};

/// Fields of `Data` with these names hold keys. The module's keys are strings, so the codec's are
/// too, which saves a copy of each.
const KEYS: &[&str] = &[
    "conditionFailed",
    "deleteRange",
    "end",
    "key",
    "lockNotFound",
    "notANumber",
    "refreshFailed",
    "resumeKey",
    "start",
];

/// Returns `None` for `Void`, which has no field in Go.
pub(super) fn go_type(type_name: &str, field: &Field) -> Option<String> {
    Some(match &field.kind {
        Kind::Void => return None,
        Kind::Bool { .. } => "bool".to_owned(),
        Kind::Number { number: Number::Int64, .. } => "int64".to_owned(),
        Kind::Number { number, .. } => format!("uint{}", 8 * number.bytes()),
        Kind::Enum { name, .. } => name.clone(),
        Kind::Group(_) => group_name(type_name, field),
        Kind::Pointer { target, .. } => match target {
            Target::Data if is_key(field) => "string".to_owned(),
            Target::Data => "[]byte".to_owned(),
            Target::Text => "wire.Text".to_owned(),
            Target::Capability => "wire.Capability".to_owned(),
            Target::DataList => "[]string".to_owned(),
            Target::TextList => "[]wire.Text".to_owned(),
            Target::UInt64List => "[]uint64".to_owned(),
            Target::Struct(name) => format!("*{name}"),
            Target::StructList(name) => format!("[]{name}"),
        },
    })
}

/// A struct, or a group within it.
pub(super) struct Scope<'a> {
    pub(super) model: &'a Model,
    pub(super) item: &'a Struct,
    /// The Go expression for it, such as `x.Page`.
    pub(super) path: String,
    pub(super) type_name: String,
}

impl Scope<'_> {
    /// The statements that write a body through the builder `b`, to the struct at the offset `at`.
    pub(super) fn write(&self, body: &Body) -> Vec<String> {
        let which = |offset| format!("b.Uint16({}, {}.Which)", at(offset), self.path);
        self.statements(body, body.discriminant_offset.map(which), Self::write_field)
    }

    /// The statements that read a body from the struct `s`.
    pub(super) fn read(&self, body: &Body) -> Vec<String> {
        let which = |offset| format!("{}.Which = s.Uint16({offset})", self.path);
        self.statements(body, body.discriminant_offset.map(which), Self::read_field)
    }

    fn statements(
        &self,
        body: &Body,
        which: Option<String>,
        of_field: fn(&Self, &Field) -> Vec<String>,
    ) -> Vec<String> {
        let plain = body.fields.iter().filter(|field| field.discriminant.is_none());
        let mut lines: Vec<String> = plain.flat_map(|field| of_field(self, field)).collect();
        lines.extend(which);
        let mut cases = Vec::new();
        for (field, _) in body.members().filter(|(field, _)| !matches!(field.kind, Kind::Void)) {
            cases.push(format!("case {}:", member(&self.type_name, field)));
            cases.extend(indented(of_field(self, field)));
        }
        if !cases.is_empty() {
            lines.push(format!("switch {}.Which {{", self.path));
            lines.extend(cases);
            lines.push("}".to_owned());
        }
        lines
    }

    fn write_field(&self, field: &Field) -> Vec<String> {
        let value = self.path_of(field);
        vec![match &field.kind {
            Kind::Void => return Vec::new(),
            Kind::Bool { offset_bits } => format!("b.Bool(at, {offset_bits}, {value})"),
            Kind::Number { number, offset_bytes, default_bits } => {
                let bits =
                    if *number == Number::Int64 { format!("uint64({value})") } else { value };
                let mask =
                    if *default_bits == 0 { String::new() } else { format!("^{default_bits:#x}") };
                format!("b.Uint{}({}, {bits}{mask})", 8 * number.bytes(), at(*offset_bytes))
            }
            Kind::Enum { offset_bytes, .. } => {
                format!("b.Uint16({}, uint16({value}))", at(*offset_bytes))
            }
            Kind::Pointer { index, target } => return self.write_pointer(field, *index, target),
            Kind::Group(body) => return self.group(field).write(body),
        }]
    }

    fn write_pointer(&self, field: &Field, index: u32, target: &Target) -> Vec<String> {
        let value = self.path_of(field);
        let pointer = at(8 * (u32::from(self.item.data_words) + index));
        match target {
            Target::Struct(_) => {
                let encode = format!("{value}.Encode(b, {pointer})");
                block(&format!("if {value} != nil {{"), vec![encode], "}")
            }
            Target::StructList(name) => {
                let Struct { data_words, pointers, .. } = self.model.struct_named(name);
                let bytes = 8 * (data_words + pointers);
                let list = format!("b.Structs({pointer}, len({value}), {data_words}, {pointers})");
                let head = format!("for i, first := 0, {list}; i < len({value}); i++ {{");
                block(&head, vec![format!("{value}[i].fill(b, first+{bytes}*i)")], "}")
            }
            _ => vec![format!("b.{}({pointer}, {value})", accessor(field, target))],
        }
    }

    fn read_field(&self, field: &Field) -> Vec<String> {
        let value = match &field.kind {
            Kind::Void => return Vec::new(),
            Kind::Bool { offset_bits } => format!("s.Bool({offset_bits})"),
            Kind::Number { number, offset_bytes, default_bits } => {
                let mask = if *default_bits == 0 {
                    String::new()
                } else {
                    format!(" ^ {default_bits:#x}")
                };
                let bits = format!("s.Uint{}({offset_bytes}){mask}", 8 * number.bytes());
                if *number == Number::Int64 { format!("int64({bits})") } else { bits }
            }
            Kind::Enum { name, offset_bytes } => format!("{name}(s.Uint16({offset_bytes}))"),
            Kind::Pointer { index, target } => return self.read_pointer(field, *index, target),
            Kind::Group(body) => return self.group(field).read(body),
        };
        vec![format!("{} = {value}", self.path_of(field))]
    }

    fn read_pointer(&self, field: &Field, index: u32, target: &Target) -> Vec<String> {
        let value = self.path_of(field);
        match target {
            Target::Struct(name) => {
                let lines = vec![
                    format!("{value} = new({name})"),
                    format!("{value}.Decode(s.Struct({index}))"),
                ];
                // The chosen member of a union is never nil.
                if field.discriminant.is_some() {
                    lines
                } else {
                    block(&format!("if s.Has({index}) {{"), lines, "}")
                }
            }
            Target::StructList(name) => {
                let element = self.model.struct_named(name);
                let words = (element.data_words + element.pointers).max(1);
                let decode = vec![format!("{value}[i].Decode(list.At(i))")];
                let mut lines = vec![format!("{value} = make([]{name}, list.Len)")];
                lines.extend(block(&format!("for i := range {value} {{"), decode, "}"));
                let head = format!("if list := s.List({index}, {words}); list.Len > 0 {{");
                block(&head, lines, "}")
            }
            _ => vec![format!("{value} = s.{}({index})", accessor(field, target))],
        }
    }

    fn group(&self, field: &Field) -> Self {
        let type_name = group_name(&self.type_name, field);
        Self { path: self.path_of(field), type_name, ..*self }
    }

    fn path_of(&self, field: &Field) -> String {
        format!("{}.{}", self.path, capitalized(&field.name))
    }
}

/// The method of the builder and of the reader for a pointer.
fn accessor(field: &Field, target: &Target) -> &'static str {
    match target {
        Target::Data if is_key(field) => "Key",
        Target::Data => "Data",
        Target::Text => "Text",
        Target::Capability => "Capability",
        Target::DataList => "Keys",
        Target::TextList => "Texts",
        Target::UInt64List => "Uint64s",
        Target::Struct(_) => "Struct",
        Target::StructList(_) => "Structs",
    }
}

fn is_key(field: &Field) -> bool {
    KEYS.contains(&field.name.as_str())
}

fn at(offset_bytes: u32) -> String {
    if offset_bytes == 0 { "at".to_owned() } else { format!("at+{offset_bytes}") }
}
