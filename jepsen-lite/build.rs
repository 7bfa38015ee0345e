//! Compiles the public protocol with protox: the tests know the servers only by it.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=../proto/corndogs/v1alpha1");
    println!("cargo:rerun-if-changed=../proto/corndogs/cluster/v1alpha1");
    let public = protox::compile(
        [
            "corndogs/v1alpha1/corndogs.proto",
            "corndogs/v1alpha1/frameworks.proto",
            "corndogs/cluster/v1alpha1/cluster.proto",
        ],
        ["../proto"],
    )?;
    tonic_prost_build::configure()
        .build_server(false)
        .compile_fds(public)?;
    Ok(())
}
