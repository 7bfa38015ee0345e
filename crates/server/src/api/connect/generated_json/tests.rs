//! Compares the generated conversions with reflection.

use proptest::prelude::*;
use proptest::strategy::Union;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};

use super::*;
use crate::api::wire::json::{DESCRIPTOR_POOL, deserialize_message};

const METHODS: [&str; 4] = ["SubmitTask", "SubmitTasks", "SubmitEach", "Work"];

fn descriptor(method: &str, part: &str) -> MessageDescriptor {
    let name = format!("corndogs.v1alpha1.{method}{part}");
    DESCRIPTOR_POOL.get_message_by_name(&name).unwrap()
}

fn reflect(kind: &MessageDescriptor, json: &Value) -> Option<DynamicMessage> {
    deserialize_message(kind.clone(), json).ok()
}

fn canonical(kind: &MessageDescriptor, protobuf: &[u8]) -> Value {
    serde_json::to_value(DynamicMessage::decode(kind.clone(), protobuf).unwrap()).unwrap()
}

/// A valid message with a few of its fields, in either spelling.
fn message(kind: &MessageDescriptor, depth: u32) -> BoxedStrategy<Value> {
    let fields = kind.fields();
    let fields = fields.filter(|field| depth > 0 || field.kind().as_message().is_none());
    let fields = fields.map(|field| {
        let names = vec![field.name().to_owned(), field.json_name().to_owned()];
        let value = field_value(&field, depth);
        (Just(field), proptest::sample::select(names), value)
    });
    let fields: Vec<_> = fields.map(proptest::option::of).collect();
    let object = fields.prop_map(|fields| {
        let mut oneofs = std::collections::BTreeSet::new();
        let fields = fields.into_iter().flatten().filter(|(field, ..)| {
            let oneof = field.containing_oneof();
            oneof.is_none_or(|oneof| oneofs.insert(oneof.name().to_owned()))
        });
        Value::Object(fields.map(|(_, name, value)| (name, value)).collect())
    });
    object.boxed()
}

fn field_value(field: &FieldDescriptor, depth: u32) -> BoxedStrategy<Value> {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let value = single_value(&entry.map_entry_value_field().kind(), depth);
            let map = proptest::collection::btree_map(".{0,3}", value, 0..3);
            map.prop_map(|map| json!(map)).boxed()
        }
        kind if field.is_list() => {
            let list = proptest::collection::vec(single_value(&kind, depth), 0..3);
            list.prop_map(Value::Array).boxed()
        }
        kind => single_value(&kind, depth),
    }
}

fn single_value(kind: &Kind, depth: u32) -> BoxedStrategy<Value> {
    let values = match kind {
        Kind::Message(kind) => return message(kind, depth - 1),
        Kind::String => return ".{0,4}".prop_map(Value::String).boxed(),
        Kind::Enum(kind) => kind
            .values()
            .flat_map(|value| [json!(value.name()), json!(value.number())])
            .collect(),
        Kind::Bool => vec![json!(true), json!(false)],
        Kind::Bytes => ["", "+/8=", "-_8", "YWJj"].map(Value::from).into(),
        Kind::Int64 => vec![json!(0), json!("-7"), json!(i64::MAX)],
        Kind::Int32 => vec![json!(0), json!("-7"), json!(i32::MAX)],
        _ => vec![json!(0), json!("7")],
    };
    proptest::sample::select(values).boxed()
}

fn any_message(part: &str) -> impl Strategy<Value = (&'static str, Value)> {
    Union::new(METHODS.map(|method| (Just(method), message(&descriptor(method, part), 4))))
}

proptest! {
    #[test]
    fn requests_convert_as_by_reflection((method, json) in any_message("Request")) {
        let kind = descriptor(method, "Request");
        let expected = reflect(&kind, &json).unwrap().encode_to_vec();
        let generated = decode_request(method, json.to_string().as_bytes()).unwrap();
        prop_assert_eq!(canonical(&kind, &generated), canonical(&kind, &expected));
    }

    #[test]
    fn responses_convert_as_by_reflection((method, json) in any_message("Response")) {
        let kind = descriptor(method, "Response");
        let protobuf = reflect(&kind, &json).unwrap().encode_to_vec();
        let generated = encode_response(method, protobuf.clone().into()).unwrap();
        let generated: Value = serde_json::from_slice(&generated).unwrap();
        prop_assert_eq!(generated, canonical(&kind, &protobuf));
    }
}

#[test]
fn an_unusual_value_is_left_to_reflection_or_means_the_same() {
    let kind = descriptor("SubmitTask", "Request");
    let values = json!([
        null, true, "true", "", " 1", "+1", "01", "1e2", "1.0", 1.0, 1.5, -1, 99, 1e30, u64::MAX, "YQ", "YQ=", "YR==", "+-8=",
        "Y Q==", [], [null], [1], {}, {"a": null}, {"a": 1}, {"a": "1"}, {"initial": null}
    ]);
    for field in kind.fields() {
        for value in values.as_array().unwrap() {
            let json = json!({ field.json_name(): value });
            let Some(generated) = decode_request("SubmitTask", json.to_string().as_bytes()) else {
                continue;
            };
            let expected = reflect(&kind, &json).map(|message| message.encode_to_vec());
            let expected = expected.map(|protobuf| canonical(&kind, &protobuf));
            assert_eq!(Some(canonical(&kind, &generated)), expected, "{json}");
        }
    }
}
