package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// keyCommandTimeout limits encryption.key_command.
const keyCommandTimeout = 30 * time.Second

// KeySource says where the keys for encryption at rest come from. At most one of File and Command is set.
type KeySource struct {
	File    string
	Command []string
}

// Load reads the keys into ring, and reports whether they differ from the ones that ring had.
func (s *KeySource) Load(ctx context.Context, ring *keyring.Ring) (changed bool, err error) {
	var text []byte
	var from string
	switch {
	case s.File != "":
		if err := secret.CheckFile(s.File); err != nil {
			return false, UsageError("encryption.key_file: %w", err)
		}
		from = "encryption.key_file " + s.File
		text, err = readKeyFile(s.File)
	case len(s.Command) > 0:
		if s.CommandMayBeKey() {
			return false, UsageError("encryption.key_command: its program is not on the PATH; the name is not shown, " +
				"because it may be a key")
		}
		from = "the output of encryption.key_command " + s.Command[0]
		text, err = runKeyCommand(ctx, s.Command)
	case len(ring.IDs()) > 0:
		// A running node has reloaded a configuration without keys, but may have data that needs them.
		return false, UsageError("encryption: the settings were removed; to turn encryption off, " +
			"restore them and add the line 'none' before the first key; see docs/operations/encryption.md")
	default:
		return false, nil
	}

	if err == nil {
		changed, err = ring.Set(text)
	}
	if err != nil {
		return false, UsageError("%s: %w", from, err)
	}
	return changed, nil
}

// CommandMayBeKey reports whether Command names no program, and may be the key itself.
func (s *KeySource) CommandMayBeKey() bool {
	if len(s.Command) == 0 {
		return false
	}

	_, err := exec.LookPath(s.Command[0])
	return err != nil && secret.CheckFile(s.Command[0]) != nil
}

func readKeyFile(name string) ([]byte, error) {
	f, err := safefile.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, keyring.TextBytesMax+1))
}

func runKeyCommand(ctx context.Context, command []string) ([]byte, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, keyCommandTimeout,
		fmt.Errorf("the command did not finish within %v; run it by hand to see what it waits for", keyCommandTimeout))
	defer cancel()

	out := firstBytes{limit: keyring.TextBytesMax + 1}
	stderr := firstBytes{limit: 1 << 10}
	c := exec.CommandContext(ctx, command[0], command[1:]...)
	c.Stdout = &out
	c.Stderr = &stderr
	c.WaitDelay = time.Second
	if err := c.Run(); err != nil {
		return nil, fmt.Errorf("%w: %s", errors.Join(context.Cause(ctx), err), bytes.TrimSpace(stderr.kept))
	}
	return out.kept, nil
}

// firstBytes keeps the beginning of what is written to it.
type firstBytes struct {
	kept  []byte
	limit int
}

func (f *firstBytes) Write(b []byte) (int, error) {
	f.kept = append(f.kept, b[:min(len(b), f.limit-len(f.kept))]...)
	return len(b), nil
}

// KeyFlag adds --encryption-key-file to a command that works on a data folder. It returns a function that loads the
// keys. Without the flag, that function uses the same environment variables as a broker.
func (a *App) KeyFlag(c *cobra.Command) func() (*keyring.Ring, error) {
	var s KeySource
	c.Flags().StringVar(&s.File, "encryption-key-file", "",
		"key file for an encrypted data directory, as in encryption.key_file; may be a pipe")
	return func() (*keyring.Ring, error) {
		if s.File == "" {
			s.File = a.Env("WAXWING_ENCRYPTION_KEY_FILE")
		}
		if command := a.Env("WAXWING_ENCRYPTION_KEY_COMMAND"); command != "" {
			s.Command = strings.Split(command, ",")
		}
		if err := a.CheckKeyModes(s.File); err != nil {
			return nil, err
		}

		ring := new(keyring.Ring)
		_, err := s.Load(c.Context(), ring)
		return ring, err
	}
}
