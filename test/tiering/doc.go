// Package tiering has the tests of what clients of all protocols see of tiered topics. It has no code of its own.
package tiering
