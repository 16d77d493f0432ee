//! Compiles `proto/` with protox, so that no protoc is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "raft.proto",
        "controller.proto",
        "monitor.proto",
        "peer.proto",
        "replication.proto",
    ];
    // Use a relative path, because several checkouts may share one target directory.
    let root = "../../../proto";
    println!("cargo:rerun-if-changed={root}");
    let descriptors = protox::compile(files, [root])?;
    tonic_prost_build::configure()
        .bytes(".")
        .compile_fds(descriptors)?;
    Ok(())
}
