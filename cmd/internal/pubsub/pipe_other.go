//go:build !linux

package pubsub

import (
	"context"
	"io"
)

// awaitReader returns at once: only on Linux does it find out how much the program behind a pipe has read.
func awaitReader(context.Context, io.Writer) error { return nil }
