//! Serializing a struct or map into the fields of an entry.

use crate::Add;
use serde::ser::{Impossible, SerializeMap, SerializeStruct};
use serde::{Serialize, Serializer};

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The value does not have the shape that the serializer handles.
    #[error("expected a struct or map; store other types in one field with `Add::json`")]
    Shape,
    #[error("{0}")]
    Custom(String),
}

impl serde::ser::Error for Error {
    fn custom<T: std::fmt::Display>(message: T) -> Error {
        Error::Custom(message.to_string())
    }
}

pub(super) fn to_add<T: Serialize + ?Sized>(value: &T) -> Result<Add, Error> {
    value.serialize(Fields::default())
}

/// Returns the bytes of a field's name or value, or `None` to omit the field.
fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Option<Vec<u8>>, Error> {
    match value.serialize(Scalar) {
        Err(Error::Shape) => serde_json::to_vec(value).map(Some).map_err(serde::ser::Error::custom),
        scalar => scalar,
    }
}

macro_rules! rejected {
    ($($method:ident($($type:ty),*) -> $ok:ty;)*) => {$(
        fn $method(self, $(_: $type),*) -> Result<$ok, Error> {
            Err(Error::Shape)
        }
    )*};
}

/// The items that [`Fields`] and [`Scalar`] have in common.
macro_rules! common {
    () => {
        type Error = Error;
        type SerializeSeq = Impossible<Self::Ok, Error>;
        type SerializeTuple = Impossible<Self::Ok, Error>;
        type SerializeTupleStruct = Impossible<Self::Ok, Error>;
        type SerializeTupleVariant = Impossible<Self::Ok, Error>;
        type SerializeStructVariant = Impossible<Self::Ok, Error>;

        rejected! {
            serialize_unit() -> Self::Ok;
            serialize_unit_struct(&str) -> Self::Ok;
            serialize_seq(Option<usize>) -> Self::SerializeSeq;
            serialize_tuple(usize) -> Self::SerializeTuple;
            serialize_tuple_struct(&str, usize) -> Self::SerializeTupleStruct;
            serialize_tuple_variant(&str, u32, &str, usize) -> Self::SerializeTupleVariant;
            serialize_struct_variant(&str, u32, &str, usize) -> Self::SerializeStructVariant;
        }

        fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Self::Ok, Error> {
            value.serialize(self)
        }

        fn serialize_newtype_struct<T: Serialize + ?Sized>(
            self,
            _: &str,
            value: &T,
        ) -> Result<Self::Ok, Error> {
            value.serialize(self)
        }

        fn serialize_newtype_variant<T: Serialize + ?Sized>(
            self,
            _: &str,
            _: u32,
            _: &str,
            _: &T,
        ) -> Result<Self::Ok, Error> {
            Err(Error::Shape)
        }
    };
}

/// Serializes a struct or map.
#[derive(Default)]
struct Fields {
    add: Add,
    /// The map key whose value comes next.
    key: Vec<u8>,
}

impl Fields {
    fn push<T: Serialize + ?Sized>(&mut self, name: &[u8], value: &T) -> Result<(), Error> {
        let named = |error| Error::Custom(format!("field `{}`: {error}", name.escape_ascii()));
        if let Some(value) = encode(value).map_err(named)? {
            self.add.fields.push(name).push(value);
        }
        Ok(())
    }
}

impl Serializer for Fields {
    type Ok = Add;
    type SerializeMap = Fields;
    type SerializeStruct = Fields;

    common!();

    rejected! {
        serialize_bool(bool) -> Add; serialize_char(char) -> Add; serialize_str(&str) -> Add;
        serialize_i8(i8) -> Add; serialize_i16(i16) -> Add; serialize_i32(i32) -> Add; serialize_i64(i64) -> Add;
        serialize_u8(u8) -> Add; serialize_u16(u16) -> Add; serialize_u32(u32) -> Add; serialize_u64(u64) -> Add;
        serialize_f32(f32) -> Add; serialize_f64(f64) -> Add; serialize_bytes(&[u8]) -> Add;
        serialize_none() -> Add; serialize_unit_variant(&str, u32, &str) -> Add;
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Fields, Error> {
        Ok(self)
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Fields, Error> {
        Ok(self)
    }
}

impl SerializeStruct for Fields {
    type Ok = Add;
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<(), Error> {
        self.push(name.as_bytes(), value)
    }

    fn end(self) -> Result<Add, Error> {
        Ok(self.add)
    }
}

impl SerializeMap for Fields {
    type Ok = Add;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = encode(key)?.ok_or_else(|| Error::Custom("a map key is `None`".to_owned()))?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let key = std::mem::take(&mut self.key);
        self.push(&key, value)
    }

    fn end(self) -> Result<Add, Error> {
        Ok(self.add)
    }
}

/// Serializes a value that is not nested.
struct Scalar;

macro_rules! displayed {
    ($($method:ident($type:ty))*) => {$(
        fn $method(self, value: $type) -> Result<Self::Ok, Error> {
            Ok(Some(value.to_string().into_bytes()))
        }
    )*};
}

impl Serializer for Scalar {
    type Ok = Option<Vec<u8>>;
    type SerializeMap = Impossible<Self::Ok, Error>;
    type SerializeStruct = Impossible<Self::Ok, Error>;

    common!();

    rejected! {
        serialize_map(Option<usize>) -> Self::SerializeMap;
        serialize_struct(&str, usize) -> Self::SerializeStruct;
    }

    displayed! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_bool(bool) serialize_char(char) serialize_str(&str)
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<Self::Ok, Error> {
        Ok(Some(value.to_vec()))
    }

    fn serialize_none(self) -> Result<Self::Ok, Error> {
        Ok(None)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<Self::Ok, Error> {
        self.serialize_str(variant)
    }
}
