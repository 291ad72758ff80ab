//! Compiles the proto files without a system `protoc`: protox is a compiler in Rust.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = [
        "proto/store.proto",
        "proto/raft.proto",
        "proto/cluster.proto",
        "proto/prefixes.proto",
        "proto/kubernetes_version.proto",
        "proto/inspect.proto",
        "proto/diagnostics.proto",
        "proto/backup.proto",
    ];

    let descriptors = protox::compile(files, ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".kuorum.v1.Cost")
        .codec_path("crate::codec::Codec")
        .compile_fds(descriptors)?;
    Ok(())
}
