//! Reads the schema compiler's output into a [`Model`]. What no back end can write is an error.

use super::{Body, Enum, Field, Kind, Method, Model, Number, Struct, Target, capitalized};
use anyhow::{Context, Result, bail, ensure};
use capnp::message::{Reader, ReaderOptions};
use capnp::schema_capnp::{code_generator_request, field, node, type_, value};
use capnp::serialize::{self, OwnedSegments};
use std::collections::BTreeMap;

/// All schemas, as the compiler has described them.
pub(in crate::codegen) struct Schemas(Reader<OwnedSegments>);

impl Schemas {
    /// Takes a `CodeGeneratorRequest`.
    pub(in crate::codegen) fn parse(request: &[u8]) -> Result<Self> {
        let mut options = ReaderOptions::new();
        options.traversal_limit_in_words(None);
        Ok(Self(serialize::read_message(request, options)?))
    }

    /// The model of these methods, which are named like `Raw.get`.
    pub(in crate::codegen) fn model(&self, methods: &[&str]) -> Result<Model> {
        let request: code_generator_request::Reader<'_> = self.0.get_root()?;
        let mut loader = Loader {
            nodes: request.get_nodes()?.iter().map(|node| (node.get_id(), node)).collect(),
            open: Vec::new(),
            model: Model { methods: Vec::new(), structs: Vec::new(), enums: Vec::new() },
        };
        for name in methods {
            let method = loader.method(name).with_context(|| format!("the method {name}"))?;
            loader.model.methods.push(method);
        }
        Ok(loader.model)
    }
}

struct Loader<'a> {
    nodes: BTreeMap<u64, node::Reader<'a>>,
    /// The structs whose fields are being read.
    open: Vec<u64>,
    model: Model,
}

impl<'a> Loader<'a> {
    fn method(&mut self, full_name: &str) -> Result<Method> {
        let (interface, name) = full_name.split_once('.').context("no interface is named")?;
        let (interface_id, methods) = self.interface(interface)?;
        for (number, method) in methods.get_methods()?.iter().enumerate() {
            if method.get_name()? == name {
                return Ok(Method {
                    interface: interface.to_owned(),
                    interface_id,
                    name: name.to_owned(),
                    number: number.try_into()?,
                    params: self.add_struct(method.get_param_struct_type())?,
                    results: self.add_struct(method.get_result_struct_type())?,
                });
            }
        }
        bail!("the interface has no such method")
    }

    fn interface(&self, name: &str) -> Result<(u64, node::interface::Reader<'a>)> {
        for (id, node) in &self.nodes {
            if let node::Interface(interface) = node.which()?
                && node.get_display_name()?.to_str()?.ends_with(&format!(":{name}"))
            {
                return Ok((*id, interface));
            }
        }
        bail!("there is no such interface")
    }

    fn node(&self, id: u64) -> Result<node::Reader<'a>> {
        self.nodes.get(&id).copied().with_context(|| format!("there is no node {id:#x}"))
    }

    fn layout(&self, id: u64) -> Result<node::struct_::Reader<'a>> {
        match self.node(id)?.which()? {
            node::Struct(layout) => Ok(layout),
            _ => bail!("the node {id:#x} is no struct"),
        }
    }

    fn add_struct(&mut self, id: u64) -> Result<String> {
        let name = unique_name(self.node(id)?.get_display_name()?.to_str()?);
        if self.model.structs.iter().any(|known| known.name == name) {
            return Ok(name);
        }
        ensure!(!self.open.contains(&id), "{name} contains itself");
        let layout = self.layout(id)?;
        self.open.push(id);
        let body = self.body(layout).with_context(|| format!("the struct {name}"))?;
        self.open.pop();
        self.model.structs.push(Struct {
            name: name.clone(),
            data_words: layout.get_data_word_count(),
            pointers: layout.get_pointer_count(),
            body,
        });
        Ok(name)
    }

    fn add_enum(&mut self, id: u64) -> Result<String> {
        let node = self.node(id)?;
        let name = unique_name(node.get_display_name()?.to_str()?);
        let node::Enum(declared) = node.which()? else { bail!("{name} is no enum") };
        if !self.model.enums.iter().any(|known| known.name == name) {
            let mut values = Vec::new();
            for value in declared.get_enumerants()? {
                values.push(value.get_name()?.to_string()?);
            }
            self.model.enums.push(Enum { name: name.clone(), values });
        }
        Ok(name)
    }

    fn body(&mut self, layout: node::struct_::Reader<'a>) -> Result<Body> {
        let mut fields = Vec::new();
        for field in layout.get_fields()? {
            let name = field.get_name()?.to_string()?;
            let kind = match field.which()? {
                field::Slot(slot) => self.slot(slot),
                field::Group(group) => {
                    self.body(self.layout(group.get_type_id())?).map(Kind::Group)
                }
            };
            let kind = kind.with_context(|| format!("the field {name}"))?;
            let discriminant = Some(field.get_discriminant_value());
            let discriminant = discriminant.filter(|value| *value != field::NO_DISCRIMINANT);
            fields.push(Field { name, discriminant, kind });
        }
        let has_union = layout.get_discriminant_count() > 0;
        let discriminant_offset = has_union.then(|| 2 * layout.get_discriminant_offset());
        Ok(Body { discriminant_offset, fields })
    }

    fn slot(&mut self, slot: field::slot::Reader<'a>) -> Result<Kind> {
        let offset = slot.get_offset();
        let number = |number: Number, default_bits: u64| {
            Ok(Kind::Number { number, offset_bytes: offset * number.bytes(), default_bits })
        };
        match slot.get_default_value()?.which()? {
            value::Uint16(default) => return number(Number::UInt16, default.into()),
            value::Uint32(default) => return number(Number::UInt32, default.into()),
            value::Uint64(default) => return number(Number::UInt64, default),
            value::Int64(default) => return number(Number::Int64, default.cast_unsigned()),
            _ => ensure!(!slot.get_had_explicit_default(), "only a number may have a default"),
        }
        Ok(match slot.get_type()?.which()? {
            type_::Void(()) => Kind::Void,
            type_::Bool(()) => Kind::Bool { offset_bits: offset },
            type_::Enum(it) => {
                Kind::Enum { name: self.add_enum(it.get_type_id())?, offset_bytes: 2 * offset }
            }
            _ => Kind::Pointer { index: offset, target: self.target(slot.get_type()?)? },
        })
    }

    fn target(&mut self, declared: type_::Reader<'a>) -> Result<Target> {
        Ok(match declared.which()? {
            type_::Data(()) => Target::Data,
            type_::Text(()) => Target::Text,
            type_::Interface(_) => Target::Capability,
            type_::Struct(it) => Target::Struct(self.add_struct(it.get_type_id())?),
            type_::List(list) => match list.get_element_type()?.which()? {
                type_::Data(()) => Target::DataList,
                type_::Text(()) => Target::TextList,
                type_::Uint64(()) => Target::UInt64List,
                type_::Struct(it) => Target::StructList(self.add_struct(it.get_type_id())?),
                _ => bail!("the generator does not know lists of this type"),
            },
            _ => bail!("the generator does not know this type"),
        })
    }
}

/// A struct's name in the model, from its display name.
fn unique_name(display_name: &str) -> String {
    let (path, scoped) = display_name.split_once(':').unwrap_or(("", display_name));
    let name: String = scoped.split(['.', '$']).map(capitalized).collect();
    let file = path.rsplit('/').next().unwrap_or(path);
    let prefix = capitalized(file.trim_end_matches(".capnp"));
    // `RawEachRequest` of raw.capnp needs no second prefix.
    if scoped.contains('$') || name.starts_with(&prefix) { name } else { prefix + &name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_begins_with_its_file_or_its_method() {
        assert_eq!(unique_name("raw.capnp:GetRequest"), "RawGetRequest");
        assert_eq!(unique_name("pinion.capnp:Pinion.Identity"), "PinionIdentity");
        assert_eq!(unique_name("txn.capnp:Transaction.get$Params"), "TransactionGetParams");
        assert_eq!(unique_name("capnp/stream.capnp:StreamResult"), "StreamResult");
    }
}
