package wire

// Version is the module's, and the same as the server's in Cargo.toml.
const Version = "0.2.0"
