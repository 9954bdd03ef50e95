// Package architecture tests the structure of the project: imports only go down the layers, and each large dependency
// has one owner. The tables are in layers.go.
//
// It reads import declarations and a few calls as syntax; it does not type-check.
//
// This package is not part of the promised API, and may change in any release.
package architecture
