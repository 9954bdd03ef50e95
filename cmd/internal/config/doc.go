// Package config reads a broker's configuration from file, environment and flags. settings.go has the one table of
// keys; the example, the flags and docs/reference/configuration.md are made from it. All errors are reported at once,
// each with its line.
package config
