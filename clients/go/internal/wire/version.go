package wire

// Version is the module's version, which equals the server's version in Cargo.toml.
const Version = "0.8.0"
