// Package architecture tests the structure of the project. Imports only go down the layers, which layers.go lists.
//
// It has only the rules that golangci-lint cannot express. Dependency owners and forbidden calls are in .golangci.yml.
//
// This package is not part of the stable API, and may change in any release.
package architecture
