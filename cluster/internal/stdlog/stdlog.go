package stdlog

import (
	"fmt"
	"log"
)

// These are the settings from before capnslog. Go initializes packages in the order of their import paths, each as soon
// as its imports are ready. This package needs nothing beyond log, while capnslog also waits for log/syslog.
var (
	writer = log.Writer()
	flags  = log.Flags()
	prefix = log.Prefix()
)

// Restore undoes the changes of capnslog. It keeps the settings that the program has made since then. Call it from the
// init function of a package that imports raft-wal.
func Restore() {
	if fmt.Sprintf("%T", log.Writer()) != "capnslog.packageWriter" {
		return
	}

	log.SetOutput(writer)
	if log.Flags() == 0 {
		log.SetFlags(flags)
	}
	if log.Prefix() == "" {
		log.SetPrefix(prefix)
	}
}
