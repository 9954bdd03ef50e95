package config

import (
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/bucket"
)

// Archive returns the options of the archive in a checked configuration, or nil if it has none.
func (c *Config) Archive() *cluster.ArchiveOptions {
	if c.ArchiveURL == "" {
		return nil
	}
	o := &cluster.ArchiveOptions{Keep: Duration(c.ArchiveKeep), UploadEvery: Duration(c.ArchiveUpload),
		CheckEvery: Duration(c.ArchiveCheck)}
	o.URL, _, _ = strings.Cut(c.ArchiveURL, "?") // each node may reach the store in its own way
	o.URL = strings.TrimRight(o.URL, "/")
	o.Bucket, _ = bucket.Open(c.ArchiveURL)
	o.Recipients, _ = archive.ParseRecipients(c.ArchiveKeys)
	return o
}

// archive makes no request: a node must start while the bucket is down.
func (k *configChecker) archive() {
	c := k.c
	if Duration(c.ArchiveKeep) < cluster.ArchiveKeepMin {
		k.problem("archive.keep", "%q: it must be a duration of at least one minute, such as 7d", c.ArchiveKeep)
	}
	if d := Duration(c.ArchiveUpload); d < 100*time.Millisecond || d > time.Minute {
		k.problem("archive.upload_every", "%q: it must be a duration from 100ms to 1m", c.ArchiveUpload)
	}
	if Duration(c.ArchiveCheck) < time.Minute {
		k.problem("archive.check_every", "%q: it must be a duration of at least one minute, such as 7d", c.ArchiveCheck)
	}
	if c.ArchiveURL == "" {
		if len(c.ArchiveKeys) > 0 {
			k.problem("archive.recipients", "there is no archive without archive.url; set that, or remove this")
		}
		return
	}
	if _, err := bucket.Open(c.ArchiveURL); err != nil {
		k.problem("archive.url", "%v", err)
	}
	if len(c.ArchiveKeys) == 0 {
		k.problem("archive.url", "the archive is always encrypted, so set archive.recipients; 'waxwing archive keygen' "+
			"makes a key")
	} else if _, err := archive.ParseRecipients(c.ArchiveKeys); err != nil {
		k.problem("archive.recipients", "%v", err)
	}
}
