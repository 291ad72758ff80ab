//! Lists the fields of a type, by deserializing it from a source that has every field that it asks for.

use kuorum_schema::{Map, Value};
use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

/// Returns a document with every field of `T`, in which each list has one item and each other value is null.
pub fn shape<T: DeserializeOwned>() -> Value {
    let mut shape = Value::Null;
    T::deserialize(Recorder(&mut shape)).expect("every field accepts its zero value");
    shape
}

/// Writes the shape of what is deserialized from it.
struct Recorder<'a>(&'a mut Value);

macro_rules! zeros {
    ($($visit:ident($zero:expr): $($method:ident)*;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($zero)
        }
    )*)*};
}

impl<'de> Deserializer<'de> for Recorder<'_> {
    type Error = Error;

    zeros! {
        visit_bool(false): deserialize_bool;
        visit_u64(0): deserialize_i32 deserialize_i64 deserialize_u32 deserialize_u64 deserialize_f64;
        visit_str(""): deserialize_str deserialize_string;
        visit_map(Fields { names: [].iter(), shape: &mut Map::new(), name: "" }): deserialize_map;
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut item = Value::Null;
        let result = visitor.visit_seq(OneItem(Some(Recorder(&mut item))));
        *self.0 = Value::from(vec![item]);
        result
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut shape = Map::new();
        let result = visitor.visit_map(Fields { names: fields.iter(), shape: &mut shape, name: "" });
        *self.0 = Value::Object(shape);
        result
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(StrDeserializer::<Error>::new(variants[0]))
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i128 u8 u16 u128 f32 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

struct OneItem<'a>(Option<Recorder<'a>>);

impl<'de> SeqAccess<'de> for OneItem<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.0.take().map(|item| seed.deserialize(item)).transpose()
    }
}

struct Fields<'a> {
    names: std::slice::Iter<'static, &'static str>,
    shape: &'a mut Map,
    /// The field whose value is next.
    name: &'static str,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some(name) = self.names.next() else { return Ok(None) };
        self.name = name;
        seed.deserialize(StrDeserializer::<Error>::new(name)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let mut shape = Value::Null;
        let result = seed.deserialize(Recorder(&mut shape));
        self.shape.insert(self.name, shape);
        result
    }
}
