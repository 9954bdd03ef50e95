// Package programs runs programs of Kafka's ecosystem against three nodes, with the rules and settings that the
// documentation gives for them. testdata has their sources and versions. It also runs the examples in Java and Rust.
//
// This package is not part of the stable API, and may change in any release.
package programs
