// Package clientconfig reads connection settings from the contexts of the CLI and from the environment. The CLI and the
// Go client share it, so that both reach the same brokers as the same identity. It writes nothing.
//
// This package is not part of the stable API, and may change in any release.
package clientconfig
