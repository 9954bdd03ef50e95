package raftlog

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/logrepeat"
)

// HCLogger passes the log lines of HashiCorp's libraries to slog. raft logs each failed attempt, so repeats are
// limited.
func HCLogger(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off})
	l.RegisterSink(slogSink{logrepeat.Limit(log), time.Now()})
	return l
}

// StartGracePeriod is how long after a start missing nodes and a missing leader cause no warning. Nodes never start at
// the same moment, and an election takes seconds.
const StartGracePeriod = 10 * time.Second

// Fetching is in the error with which a node declines a snapshot while it fetches the segments. That is the normal
// course of a catch-up. The leader only gets the text.
const Fetching = "segments are being fetched"

// Comparing is the error with which a node declines a snapshot until it has compared its history, which is normal too.
const Comparing = "the history of this node is being compared first"

// NearAgain is the error that ends a replication pipeline once the round trip to the follower is short again.
const NearAgain = "the node is near again"

// LinkFailed is the message about a link with raft's requests that has not ended cleanly.
const LinkFailed = "a Raft link from another node has failed"

// failedRequests are the messages that raft logs as errors while another node is away. Package leadership has one
// warning for all of them.
var failedRequests = []string{"failed to appendEntries to", "failed to heartbeat to", "failed to make requestVote RPC",
	LinkFailed, "failed to pipeline appendEntries", "failed to start pipeline replication to"}

// routineErrors are the messages that raft logs as errors whenever another node restarts, takes over or catches up.
var routineErrors = []string{"failed to install snapshot", "failed to send snapshot to", "failed to copy snapshot",
	"failed to receive whole snapshot", "failed to create snapshot to install", "failed to open snapshot",
	"peer has newer term, stopping replication"}

// slogSink is an hclog sink.
type slogSink struct {
	log   *slog.Logger
	began time.Time
}

// Accept passes one line to slog, mostly at a lower level. raft logs many normal events as errors, and operators rarely
// want to read its info lines.
func (s slogSink) Accept(name string, level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	switch {
	case level >= hclog.Error && strings.Contains(fmt.Sprint(args...), NearAgain): // stays at debug
	case level >= hclog.Error && strings.Contains(fmt.Sprint(args...), Fetching),
		level >= hclog.Error && strings.Contains(fmt.Sprint(args...), Comparing),
		slices.Contains(failedRequests, msg):
		to = slog.LevelInfo
	case level >= hclog.Error && slices.Contains(routineErrors, msg),
		msg == "failed to get log" && slices.Contains(args, any(raft.ErrLogNotFound)): // a follower needs a snapshot
		to = slog.LevelWarn
		if time.Since(s.began) < StartGracePeriod {
			to = slog.LevelInfo
		}
	case level >= hclog.Error:
		to = slog.LevelError
	case level == hclog.Warn: // a single node starts each election with a warning
		to = slog.LevelInfo
	}

	if !s.log.Enabled(context.Background(), to) {
		return
	}

	attrs := []any{"component", "raft"}
	for i := 0; i+1 < len(args); i += 2 {
		attrs = append(attrs, freeKey(fmt.Sprint(args[i])), fmt.Sprint(args[i+1]))
	}
	if to >= slog.LevelWarn {
		attrs = append(attrs, "do", "nothing, unless this repeats; then see: waxwing cluster status")
	}
	s.log.Log(context.Background(), to, msg, attrs...)
}

// freeKey renames a key of raft that every line already has. A second "time" would replace the line's timestamp.
func freeKey(key string) string {
	if key == slog.TimeKey || key == slog.LevelKey || key == slog.MessageKey {
		return "raft_" + key
	}
	return key
}
