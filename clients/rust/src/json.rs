//! JSON encoding that rejects values which would change in transit.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_value::Value;

/// Encodes a value.
///
/// # Errors
/// If it can't be serialized, or contains NaN or an infinity, which `serde_json` would write as `null`.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, serde_json::Error> {
    let encoded = serde_json::to_string(value)?;
    if encoded.contains("null") && serde_value::to_value(value).is_ok_and(|tree| !is_finite(&tree))
    {
        return Err(serde::ser::Error::custom(
            "JSON cannot represent NaN or an infinity",
        ));
    }
    Ok(encoded.into_bytes())
}

/// Decodes a task's named value, where an empty one means `null`.
pub fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(if value.is_empty() { b"null" } else { value })
}

fn is_finite(value: &Value) -> bool {
    match value {
        Value::F32(number) => number.is_finite(),
        Value::F64(number) => number.is_finite(),
        Value::Option(Some(inner)) | Value::Newtype(inner) => is_finite(inner),
        Value::Seq(items) => items.iter().all(is_finite),
        Value::Map(entries) => entries.values().all(is_finite),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn doubles_are_decoded_exactly() {
        let number = -97.645_600_342_637_05_f64;
        let decoded: f64 = serde_json::from_slice(&encode(&number).unwrap()).unwrap();
        assert_eq!(decoded.to_bits(), number.to_bits());
    }

    #[test]
    fn numbers_that_would_become_null_are_rejected() {
        assert!(encode(&BTreeMap::from([("rate", f64::INFINITY)])).is_err());
        assert!(encode(&[Some(f32::NAN)]).is_err());
        assert_eq!(encode(&[Some(1.5), None]).unwrap(), b"[1.5,null]");
    }
}
