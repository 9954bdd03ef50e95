// Package checkpoint frames the chunks of a checkpoint, and reads and writes their items. kind.go has the format. Each
// subject of the state machine knows its own items.
package checkpoint
