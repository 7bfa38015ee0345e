//! Generates JSON conversions for the calls that carry most tasks; see `api::connect::generated_json`.

use std::collections::BTreeSet;
use std::error::Error;

use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorSet};

const PROTO_DIR: &str = "../../proto";
const PACKAGE: &str = ".corndogs.v1alpha1";
const METHODS: [&str; 4] = ["SubmitTask", "SubmitTasks", "SubmitEach", "Work"];

fn main() -> Result<(), Box<dyn Error>> {
    // Not the whole directory, which also has documents.
    for package in ["corndogs", "keda"] {
        println!("cargo:rerun-if-changed={PROTO_DIR}/{package}");
    }
    let mut descriptors = protox::compile(["corndogs/v1alpha1/corndogs.proto"], [PROTO_DIR])?;
    let used = used_types(&descriptors);
    let is_used = |name: &str| used.contains(&format!("{PACKAGE}.{name}"));
    for file in &mut descriptors.file {
        file.message_type.retain(|message| is_used(message.name()));
        file.enum_type.retain(|kind| is_used(kind.name()));
        file.service.clear();
        // Comments are located by position, which the removals have changed.
        file.source_code_info = None;
    }
    pbjson_build::Builder::new()
        .register_descriptors(&descriptors.encode_to_vec())?
        .btree_map(["."])
        .build(&[PACKAGE])?;
    prost_build::Config::new()
        .bytes(["."])
        .btree_map(["."])
        .compile_fds(descriptors)?;
    Ok(())
}

/// The full names of the types that the methods use, directly or not.
fn used_types(descriptors: &FileDescriptorSet) -> BTreeSet<String> {
    let mut open: Vec<String> = METHODS
        .iter()
        .flat_map(|method| ["Request", "Response"].map(|part| format!("{PACKAGE}.{method}{part}")))
        .collect();
    let mut used = BTreeSet::new();
    while let Some(name) = open.pop() {
        if !used.insert(name.clone()) {
            continue;
        }
        let mut messages = descriptors.file.iter().flat_map(|file| &file.message_type);
        if let Some(message) = messages.find(|one| name == format!("{PACKAGE}.{}", one.name())) {
            add_field_types(message, &mut open);
        }
    }
    used
}

fn add_field_types(message: &DescriptorProto, types: &mut Vec<String>) {
    let fields = message.field.iter();
    types.extend(fields.filter_map(|field| field.type_name.clone()));
    for nested in &message.nested_type {
        add_field_types(nested, types);
    }
}
