//! Writes the function that reads a struct into a dict.

use super::{Code, constant, enum_constant, size_bits, snake, variables, words};
use crate::codegen::model::{Body, Field, Kind, Number, Struct, Target};

pub(super) fn function(code: &mut Code, layout: &Struct) {
    let name = snake(&layout.name);
    code.block(
        &format!("def read_{name}(reader: Reader, at: int, sizes: int) -> Struct:"),
        |code| {
            if words(layout) > 0 {
                let sizes = size_bits(layout);
                let words = words(layout);
                let targets = match variables(layout).as_slice() {
                    [only] => format!("({only},)"),
                    all => all.join(", "),
                };
                code.block(&format!("if sizes == {sizes}:"), |code| {
                    code.line(format!("{targets} = _unpack_{words}(reader.buffer, at)"));
                });
                code.block("else:", |code| {
                    code.line(format!("{targets} = reader.resized(at, sizes, {sizes})"));
                });
            }
            if layout.pointers > 0 {
                code.line("at += (sizes & 0xFFFF) << 3");
            }
            code.line("value: Struct = {}");
            // A caller can act on an error of an unknown kind, but on no other unknown member.
            Decoder { is_error: layout.name.ends_with("Error") }.body(code, &layout.body, "value");
            code.line("return value");
        },
    );
}

struct Decoder {
    is_error: bool,
}

impl Decoder {
    fn body(&self, code: &mut Code, body: &Body, dict: &str) {
        for field in body.fields.iter().filter(|field| field.discriminant.is_none()) {
            match &field.kind {
                Kind::Pointer { index, .. } => {
                    code.block(&format!("if p{index}:"), |code| self.field(code, field, dict));
                }
                _ => self.field(code, field, dict),
            }
        }
        let Some(offset) = body.discriminant_offset else { return };
        code.line(format!("tag = {}", bits(8 * offset, 16)));
        let mut keyword = "if";
        for (field, tag) in body.members() {
            code.block(&format!("{keyword} tag == {tag}:"), |code| self.field(code, field, dict));
            keyword = "elif";
        }
        code.block("else:", |code| {
            code.line(format!("{dict}[\"unknown\"] = tag"));
            if !self.is_error {
                code.line("reader.has_unknown = True");
            }
        });
    }

    fn field(&self, code: &mut Code, field: &Field, dict: &str) {
        let value = match &field.kind {
            Kind::Void => "None".to_owned(),
            Kind::Bool { offset_bits } => format!("bool({})", bits(*offset_bits, 1)),
            Kind::Number { number, offset_bytes, default_bits } => {
                let mut value = bits(8 * offset_bytes, 8 * number.bytes());
                if *default_bits != 0 {
                    value = format!("{value} ^ 0x{default_bits:X}");
                }
                if *number == Number::Int64 { format!("wire.signed({value})") } else { value }
            }
            Kind::Enum { name, offset_bytes } => {
                let number = bits(8 * offset_bytes, 16);
                format!("{}.get({number}, {number})", enum_constant(name))
            }
            Kind::Pointer { index, target } => pointer(*index, target),
            Kind::Group(body) => {
                let group = format!("{dict}_{}", snake(&field.name));
                code.line(format!("{group}: Struct = {{}}"));
                self.body(code, body, &group);
                group
            }
        };
        code.line(format!("{dict}[\"{}\"] = {value}", field.name));
    }
}

fn pointer(index: u32, target: &Target) -> String {
    let pointer = format!("p{index}, at + {}", 8 * (index + 1));
    match target {
        Target::Data => format!("reader.data({pointer})"),
        Target::Text => format!("reader.text({pointer})"),
        Target::Struct(name) => format!("reader.struct({pointer}, {})", constant(name)),
        Target::Capability => format!("reader.capability(p{index})"),
        Target::DataList => format!("reader.data_list({pointer})"),
        Target::TextList => format!("reader.text_list({pointer})"),
        Target::UInt64List => format!("reader.number_list({pointer})"),
        Target::StructList(name) => format!("reader.struct_list({pointer}, {})", constant(name)),
    }
}

/// The expression for some bits of the data section.
fn bits(offset: u32, count: u32) -> String {
    let word = format!("d{}", offset / 64);
    let shift = offset % 64;
    let shifted = if shift == 0 { word } else { format!("{word} >> {shift}") };
    if shift + count == 64 { shifted } else { format!("{shifted} & 0x{:X}", (1_u64 << count) - 1) }
}
