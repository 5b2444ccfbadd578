//! Conversions between entries and serde types.

mod de;
mod ser;

use crate::{Add, Entry, Error};
use serde::{Deserialize, Serialize};

impl Add {
    /// Creates an entry with one field per field of a struct, or per key of a map. Needs the `serde` feature.
    ///
    /// Strings and bytes are stored unchanged. Numbers, `bool` and unit variants are stored as text, `None` is
    /// omitted, and anything nested is stored as JSON.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Order {
    ///     item: String,
    ///     count: u32,
    /// }
    ///
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let order = Order { item: "tea".into(), count: 2 };
    /// let id = client.xadd("orders").entry(weir_client::Add::from_serde(&order)?).await?;
    /// let order: Order = client.xrange("orders", id, id).await?[0].to_serde()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `value` is not a struct or map, or fails to serialize.
    pub fn from_serde<T: Serialize + ?Sized>(value: &T) -> Result<Add, Error> {
        ser::to_add(value).map_err(|error| Error::Invalid(format!("cannot serialize the entry: {error}")))
    }

    /// Adds a field that contains `value` as JSON. Needs the `serde` feature.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `value` fails to serialize.
    pub fn json<T: Serialize + ?Sized>(self, name: impl AsRef<[u8]>, value: &T) -> Result<Add, Error> {
        match serde_json::to_vec(value) {
            Ok(json) => Ok(self.field(name, json)),
            Err(error) => Err(Error::Invalid(format!("cannot serialize the entry: {error}"))),
        }
    }
}

impl Entry {
    /// Converts the fields to a struct or map, as the inverse of [`Add::from_serde`]. Needs the `serde` feature.
    ///
    /// Fields are text, so `T` must say which ones are numbers. Types that serde buffers first (`flatten`, `tag` and
    /// `untagged`) receive only strings. Store those with [`Add::json`].
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] with the name of the field that is missing or does not fit.
    pub fn to_serde<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        de::from_fields(&self.fields).map_err(|error| self.invalid(error))
    }

    /// Parses the JSON in a field. Needs the `serde` feature.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the field is missing or does not fit `T`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self, field: impl AsRef<[u8]>) -> Result<T, Error> {
        let name = field.as_ref().escape_ascii();
        let json = self.get(&field).ok_or_else(|| self.invalid(format_args!("missing field `{name}`")))?;
        serde_json::from_slice(json).map_err(|error| self.invalid(format_args!("field `{name}`: {error}")))
    }

    fn invalid(&self, why: impl std::fmt::Display) -> Error {
        Error::Invalid(format!("cannot deserialize entry {}: {why}", self.id))
    }
}
