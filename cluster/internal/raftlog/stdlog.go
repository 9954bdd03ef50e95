package raftlog

import "github.com/waxwing-mq/waxwing/cluster/internal/stdlog"

// Importing raft-wal takes over the standard logger, so only an init function can undo that in time.
func init() { stdlog.Restore() }
