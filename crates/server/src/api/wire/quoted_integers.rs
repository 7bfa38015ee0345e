//! Quoted integers with an exponent or a zero fraction, such as `"1e2"`. Protobuf's JSON mapping allows them, but
//! prost-reflect parses only digits.
//!
//! prost-reflect reads numbers with `deserialize_any`, and strings and bytes with their own methods. This adapter
//! therefore rewrites only the strings of `deserialize_any`, and needs no descriptors.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// Wraps a deserializer, and everything through which it reaches nested values.
pub(super) struct QuotedIntegers<T>(pub T);

/// Evaluates a number with a fraction or an exponent, if it is whole. A float would round large values.
fn whole_number(text: &str) -> Option<i128> {
    text.find(['.', 'e', 'E'])?;
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return None;
    }
    let point = exponent
        .parse::<isize>()
        .ok()?
        .checked_add_unsigned(whole.len())?;
    let digits = [whole, fraction].concat();
    let digits = digits.trim_end_matches('0');
    if digits.is_empty() {
        return Some(0);
    }
    let zeros = u32::try_from(point.checked_sub_unsigned(digits.len())?).ok()?;
    digits
        .parse::<i128>()
        .ok()?
        .checked_mul(sign * 10i128.checked_pow(zeros)?)
}

macro_rules! forward_deserialize {
    ($wrap:path: $($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.0.$method($wrap(visitor))
        }
    )+};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for QuotedIntegers<D> {
    type Error = D::Error;

    forward_deserialize!(QuotedIntegers: deserialize_any deserialize_option deserialize_seq deserialize_map);
    forward_deserialize!(std::convert::identity: deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf);

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char unit unit_struct newtype_struct tuple tuple_struct struct enum
        identifier ignored_any
    }
}

macro_rules! forward_visit {
    ($($method:ident($($value:ident: $kind:ty)?))+) => {$(
        fn $method<E: Error>(self $(, $value: $kind)?) -> Result<V::Value, E> {
            self.0.$method($($value)?)
        }
    )+};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for QuotedIntegers<V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    forward_visit! {
        visit_bool(value: bool) visit_i64(value: i64) visit_u64(value: u64) visit_f64(value: f64) visit_unit() visit_none()
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
        match whole_number(text) {
            Some(number) => self.0.visit_str(&number.to_string()),
            None => self.0.visit_str(text),
        }
    }

    fn visit_some<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(QuotedIntegers(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(QuotedIntegers(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(QuotedIntegers(entries))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for QuotedIntegers<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(QuotedIntegers(value))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for QuotedIntegers<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(QuotedIntegers(seed))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for QuotedIntegers<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(QuotedIntegers(seed))
    }
}
