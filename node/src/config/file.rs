//! Reads the configuration file, whatever editor saved it, and accepts enumerations and booleans in any letter case.

use std::{fmt, io, path::Path};

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess, SeqAccess,
    Unexpected, Visitor,
};
use whisp_base::text;
use whisp_cli::lenient::{BOOLEANS, boolean};

use super::ConfigError;

/// Also returns the file as it was written.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<(T, toml::Table), ConfigError> {
    let text = decoded(path).map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
    let parsed = parse(&text).and_then(|typed| Ok((typed, parse(&text)?)));
    parsed.map_err(|source| ConfigError::Malformed { path: path.to_owned(), source: Box::new(source) })
}

pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, toml::de::Error> {
    let parsed = toml::Deserializer::parse(text).and_then(|document| T::deserialize(Lenient(document)));
    parsed.map_err(|mut error| {
        // The error quotes its line, which may hold a secret under a misspelled key.
        error.set_input(Some(&text.split_inclusive('\n').map(mask_value).collect::<String>()));
        error
    })
}

/// `line` with asterisks for all but its key or table name. Byte offsets stay the same.
fn mask_value(line: &str) -> String {
    let is_name = |name: &str| name.trim().chars().all(|c| c.is_ascii_alphanumeric() || "_-.[]".contains(c));
    let kept = match line.split_once('=') {
        // Base64 on a line of its own may end in `=`.
        Some((key, value)) if is_name(key) && (key.ends_with(' ') || !matches!(value.trim(), "" | "=")) => {
            key.len() + 1
        }
        None if line.trim_start().starts_with('[') && is_name(line) => line.len(),
        _ => 0,
    };
    let mask =
        |byte: u8| if byte.is_ascii_whitespace() || b"\"'[]{},".contains(&byte) { char::from(byte) } else { '*' };
    line[..kept].chars().chain(line[kept..].bytes().map(mask)).collect()
}

/// Reads a file that a setting names, such as a secret. The error names the file.
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    decoded(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn decoded(path: &Path) -> io::Result<String> {
    Ok(text::decode(&std::fs::read(path)?)?)
}

/// Wraps a deserializer, and in turn each visitor, seed and accessor below it, so that every enumeration and boolean
/// in the file is read leniently without an attribute on its field. Errors keep their position in the file.
struct Lenient<T>(T);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Lenient<D> {
    type Error = D::Error;

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_bool(self.0.deserialize_any(Boolean)?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_enum(name, variants, AnyCase { inner: visitor, variants })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_struct(name, fields, Lenient(visitor))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        visitor.visit_newtype_struct(self)
    }

    /// TOML has no null, so a value that is present is `Some`.
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_some(self)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(Lenient(visitor))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_seq(Lenient(visitor))
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct tuple
        tuple_struct identifier ignored_any
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Lenient<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Lenient(map))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Lenient(seq))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Lenient<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Lenient(seed))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Lenient<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Lenient(seed))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Lenient<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Lenient(deserializer))
    }
}

/// Wraps an enum's visitor or accessor, and replaces the written variant by the one of `variants` that it matches.
struct AnyCase<T> {
    inner: T,
    variants: &'static [&'static str],
}

impl<'de, V: Visitor<'de>> Visitor<'de> for AnyCase<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(AnyCase { inner: access, variants: self.variants })
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for AnyCase<A> {
    type Error = A::Error;
    type Variant = A::Variant;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, A::Variant), A::Error> {
        let (written, content) = self.inner.variant::<String>()?;
        let known = self.variants.iter().copied().find(|variant| variant.eq_ignore_ascii_case(written.trim()));
        let name = IntoDeserializer::<A::Error>::into_deserializer(known.unwrap_or(&written));
        Ok((seed.deserialize(name)?, content))
    }
}

struct Boolean;

impl Visitor<'_> for Boolean {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(BOOLEANS)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<bool, E> {
        Ok(value)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<bool, E> {
        boolean(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<bool, E> {
        boolean(&number.to_string()).ok_or_else(|| E::invalid_value(Unexpected::Signed(number), &self))
    }
}
