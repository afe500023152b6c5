//! Writes the function that encodes dicts as adjacent structs, followed by all that they point to.
//!
//! Pointers are relative, so the result may stand anywhere in a message. In the function, `free` is
//! the distance in words from the present struct to the end of what has been encoded.

use super::{Code, constant, enum_constant, snake, variables, words};
use crate::codegen::model::{Body, Field, Kind, Number, Struct, Target};

pub(super) fn function(code: &mut Code, layout: &Struct) {
    let name = snake(&layout.name);
    let words = words(layout);
    code.block(&format!("def write_{name}(values: Sequence[Struct]) -> bytes:"), |code| {
        if words == 0 {
            return code.line("return b\"\"");
        }
        code.line("item: Any");
        code.line("heads: list[bytes] = []");
        if layout.pointers > 0 {
            code.line("tails: list[bytes] = []");
            code.line(format!("free = {words} * len(values)"));
        }
        code.block("for value in values:", |code| {
            code.line(format!("{} = 0", variables(layout).join(" = ")));
            Encoder { data_words: layout.data_words.into() }.body(code, &layout.body, "value");
            code.line(format!("heads.append(_pack_{words}({}))", variables(layout).join(", ")));
            if layout.pointers > 0 {
                code.line(format!("free -= {words}"));
            }
        });
        if layout.pointers > 0 {
            code.line("heads += tails");
        }
        code.line("return b\"\".join(heads)");
    });
}

struct Encoder {
    data_words: u32,
}

impl Encoder {
    fn body(&self, code: &mut Code, body: &Body, dict: &str) {
        for field in body.fields.iter().filter(|field| field.discriminant.is_none()) {
            let get = format!("item := {dict}.get(\"{}\")", field.name);
            let head = match field.kind {
                Kind::Void => continue,
                Kind::Bool { .. } | Kind::Number { default_bits: 0, .. } => format!("if {get}:"),
                _ => format!("if ({get}) is not None:"),
            };
            code.block(&head, |code| self.item(code, field, dict));
        }
        let Some(offset) = body.discriminant_offset else { return };
        let mut keyword = "if";
        for (field, tag) in body.members() {
            code.block(&format!("{keyword} \"{}\" in {dict}:", field.name), |code| {
                if tag != 0 {
                    let bits = u64::from(tag) << (offset % 8 * 8);
                    code.line(format!("d{} |= 0x{bits:X}", offset / 8));
                }
                if !matches!(field.kind, Kind::Void) {
                    code.line(format!("item = {dict}[\"{}\"]", field.name));
                    self.item(code, field, dict);
                }
            });
            keyword = "elif";
        }
    }

    /// Encodes the variable `item` as this field.
    fn item(&self, code: &mut Code, field: &Field, dict: &str) {
        match &field.kind {
            Kind::Void => {}
            Kind::Bool { offset_bits } => set_bits(code, *offset_bits, "bool(item)"),
            Kind::Number { number, offset_bytes, default_bits } => {
                if *number == Number::Int64 {
                    code.line("item = wire.unsigned(item)");
                }
                code.block(&format!("if item >> {}:", 8 * number.bytes()), |code| {
                    code.line(format!("raise wire.out_of_range(\"{}\", item)", field.name));
                });
                if *default_bits != 0 {
                    code.line(format!("item ^= 0x{default_bits:X}"));
                }
                set_bits(code, 8 * offset_bytes, "item");
            }
            Kind::Enum { name, offset_bytes } => {
                set_bits(code, 8 * offset_bytes, &format!("{}_NUMBERS[item]", enum_constant(name)));
            }
            Kind::Pointer { index, target } => self.pointer(code, *index, target),
            Kind::Group(body) => {
                let group = format!("{dict}_{}", snake(&field.name));
                code.line(format!("{group} = item"));
                self.body(code, body, &group);
            }
        }
    }

    fn pointer(&self, code: &mut Code, index: u32, target: &Target) {
        let offset = format!("free - {}", self.data_words + index + 1);
        let call = match target {
            Target::Capability => return code.line(format!("p{index} = 3 | item << 32")),
            // Keys and values are most of the work, so they need no call.
            Target::Data => {
                code.line("size = len(item)");
                code.line(format!("p{index} = ({offset}) << 2 | 0x200000001 | size << 35"));
                code.line("tails += item, PADDING[size & 7]");
                return code.line("free += (size + 7) >> 3");
            }
            Target::Text => format!("text({offset}, item)"),
            Target::Struct(name) => format!("one_struct({offset}, item, {})", constant(name)),
            Target::DataList => format!("data_list({offset}, item)"),
            Target::TextList => format!("text_list({offset}, item)"),
            Target::UInt64List => format!("number_list({offset}, item)"),
            Target::StructList(name) => format!("struct_list({offset}, item, {})", constant(name)),
        };
        code.line(format!("p{index}, item = wire.{call}"));
        code.line("tails.append(item)");
        code.line("free += len(item) >> 3");
    }
}

fn set_bits(code: &mut Code, offset: u32, value: &str) {
    match offset % 64 {
        0 => code.line(format!("d{} |= {value}", offset / 64)),
        shift => code.line(format!("d{} |= {value} << {shift}", offset / 64)),
    }
}
