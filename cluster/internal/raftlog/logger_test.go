package raftlog

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"testing"
	"time"
)

// raft calls a duration "time" when it misses a follower. Most readers of JSON take the last value of a key.
func TestRaftOverwritesNoFieldOfALogLine(t *testing.T) {
	var out bytes.Buffer
	log := HCLogger(slog.New(slog.NewJSONHandler(&out, nil)))
	log.Warn("failed to contact", "time", time.Second, "level", 7, "msg", "other")

	var line struct {
		Time     time.Time
		Level    slog.Level
		Msg      string
		RaftTime string `json:"raft_time"`
	}
	if err := json.Unmarshal(out.Bytes(), &line); err != nil {
		t.Fatalf("%v: %s", err, &out)
	}

	if line.Level != slog.LevelInfo || line.Msg != "failed to contact" || line.RaftTime != "1s" {
		t.Errorf("got the line %s", &out)
	}
}
