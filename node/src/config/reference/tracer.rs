//! A deserializer that records what a type asks for. It supplies every field of a struct, and one item of a collection.

use std::{any::type_name, marker::PhantomData};

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor,
    value::{Error, StrDeserializer},
};

use super::shape::Shape;

pub(super) fn shape_of<T: DeserializeOwned>() -> Shape {
    let (_, shape) = trace(PhantomData::<T>).expect("every type accepts its sample in `deserialize_str`");
    shape
}

fn trace<'de, S: DeserializeSeed<'de>>(seed: S) -> Result<(S::Value, Shape), Error> {
    let mut tracer = Tracer { rust_type: type_name::<S::Value>(), shape: Shape::Any };
    let value = seed.deserialize(&mut tracer)?;
    Ok((value, tracer.shape))
}

struct Tracer {
    /// Distinguishes the types that ask for a string.
    rust_type: &'static str,
    shape: Shape,
}

macro_rules! primitives {
    ($($method:ident: $shape:ident, $visit:ident($sample:expr);)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.shape = Shape::$shape;
            visitor.$visit($sample)
        })*
    };
}

impl<'de> Deserializer<'de> for &mut Tracer {
    type Error = Error;

    primitives! {
        deserialize_any: Any, visit_str("sample");
        deserialize_bool: Boolean, visit_bool(true);
        deserialize_u8: Integer, visit_u8(1);
        deserialize_u16: Integer, visit_u16(1);
        deserialize_u32: Integer, visit_u32(1);
        deserialize_u64: Integer, visit_u64(1);
        deserialize_f64: Number, visit_f64(1.0);
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (shape, sample) = match self.rust_type.trim_end_matches('>').rsplit("::").next() {
            Some("HumanSize") => (Shape::Size, "1MB"),
            Some("HumanDuration") => (Shape::Duration, "1s"),
            Some("Address") => (Shape::Address, "127.0.0.1:3233"),
            Some("PathBuf") => (Shape::Path, "sample"),
            _ => (Shape::Text, "sample"),
        };
        self.shape = shape;
        visitor.visit_str(sample)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.shape = Shape::Choice(variants);
        visitor.visit_enum(StrDeserializer::<Error>::new(variants[0]))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut members = Members { keys: &[], shapes: Vec::new() };
        let value = visitor.visit_seq(&mut members)?;
        self.shape = Shape::List(Box::new(members.shapes.remove(0)));
        Ok(value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut members = Members { keys: &["sample"], shapes: Vec::new() };
        let value = visitor.visit_map(&mut members)?;
        self.shape = Shape::Map(Box::new(members.shapes.remove(0)));
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        keys: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut members = Members { keys, shapes: Vec::new() };
        let value = visitor.visit_map(&mut members)?;
        self.shape = Shape::Table(keys.iter().copied().zip(members.shapes).collect());
        Ok(value)
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 f32 char bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct identifier ignored_any
    }
}

struct Members {
    keys: &'static [&'static str],
    /// The shapes of the values that have been read.
    shapes: Vec<Shape>,
}

impl<'de> MapAccess<'de> for Members {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let key = self.keys.get(self.shapes.len());
        key.map(|key| seed.deserialize(StrDeserializer::<Error>::new(key))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let (value, shape) = trace(seed)?;
        self.shapes.push(shape);
        Ok(value)
    }
}

impl<'de> SeqAccess<'de> for Members {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.shapes.is_empty() { self.next_value_seed(seed).map(Some) } else { Ok(None) }
    }
}
