package pubsub

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func TestAnInterruptEndsTheWaitForAPipeThatIsGivenAsAFile(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()

	options := &pubOptions{lines: true, file: fmt.Sprint("/proc/self/fd/", r.Fd())}
	in, err := openInput(&cli.App{}, options, client.Record{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer in.close()
	in.lineBytesMax = 100

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := in.next(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the end of the context", err)
	}
}

func TestAnInterruptEndsTheReadOfARegularFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "blank")
	if err := os.WriteFile(path, []byte("\n\n\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	in, err := openInput(&cli.App{}, &pubOptions{jsonl: true, file: path}, client.Record{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer in.close()
	in.lineBytesMax = 100

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := in.next(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the end of the context", err)
	}
}
