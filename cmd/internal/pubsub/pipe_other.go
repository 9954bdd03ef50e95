//go:build !linux

package pubsub

import (
	"context"
	"io"
	"os"
)

// pipeOf returns nil: only on Linux does awaitReader find out how much the program behind a pipe has read.
func pipeOf(io.Writer) *os.File { return nil }

func awaitReader(context.Context, *os.File) error { return nil }
