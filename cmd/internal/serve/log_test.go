package serve

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// floodLog logs more than the queue holds into a pipe that nobody reads yet.
func floodLog(lines int) (*cli.App, *slog.Logger, *bufio.Scanner) {
	r, w := io.Pipe()
	a := &cli.App{Stderr: w, Exit: func(int) { w.Close() }}

	log := NewLogger(a, "json", slog.LevelError)
	for range lines {
		log.Error("flood", "text", strings.Repeat("x", 4000))
	}
	return a, log, bufio.NewScanner(r)
}

func TestEveryLineOfTheLogIsWrittenOrReportedAsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines = 400
		a, _, reader := floodLog(lines)

		var written, reported uint64
		for written+reported < lines && reader.Scan() {
			var line struct{ Count uint64 }
			if err := json.Unmarshal(reader.Bytes(), &line); err != nil {
				t.Fatal(err)
			}

			reported += line.Count
			if line.Count == 0 {
				written++
			}
		}

		if dropped := a.QueueStderr().Dropped(); dropped == 0 || dropped != reported || written+reported != lines {
			t.Errorf("of %d lines, %d are written, %d dropped and %d reported", lines, written, dropped, reported)
		}
	})
}

func TestSlowReaderGetsTheReasonOfAnExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, log, reader := floodLog(400)
		go FailStop(a, log)(errors.New("the reason"))

		last := ""
		for reader.Scan() {
			last = reader.Text()
			time.Sleep(30 * time.Millisecond)
		}

		if !strings.Contains(last, "the reason") {
			t.Errorf("the last line is %.100s", last)
		}
	})
}
