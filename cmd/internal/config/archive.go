package config

import (
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// Archive returns the options of the archive in a checked configuration, or nil if it has none.
func (c *Config) Archive() *cluster.ArchiveOptions {
	if c.ArchiveURL == "" {
		return nil
	}

	o := &cluster.ArchiveOptions{Keep: Duration(c.ArchiveKeep), UploadEvery: Duration(c.ArchiveUpload),
		CheckEvery: Duration(c.ArchiveCheck)}

	// Nodes compare this URL with each other. Its parameters are left out, because each node may reach the store in its
	// own way.
	o.URL, _, _ = strings.Cut(c.ArchiveURL, "?")
	o.URL = strings.TrimRight(o.URL, "/")

	// Load has already reported the errors of these two calls.
	o.Bucket, _ = bucket.Open(c.ArchiveURL)
	o.Recipients, _ = archive.ParseRecipients(c.ArchiveKeys)

	return o
}

// archive checks the settings of the archive. It sends no request, because a node must be able to start while the
// bucket is down.
func (c *configChecker) archive() {
	config := c.config
	if Duration(config.ArchiveKeep) < cluster.ArchiveKeepMin {
		c.problem("archive.keep", "%q: it must be a duration of at least one minute, such as 7d", config.ArchiveKeep)
	}
	if d := Duration(config.ArchiveUpload); d < 100*time.Millisecond || d > time.Minute {
		c.problem("archive.upload_every", "%q: it must be a duration from 100ms to 1m", config.ArchiveUpload)
	}
	if Duration(config.ArchiveCheck) < time.Minute {
		c.problem("archive.check_every", "%q: it must be a duration of at least one minute, such as 7d",
			config.ArchiveCheck)
	}

	if config.ArchiveURL == "" {
		if len(config.ArchiveKeys) > 0 {
			c.problem("archive.recipients", "there is no archive without archive.url; set that, or remove this")
		}
		return
	}

	if _, err := bucket.Open(config.ArchiveURL); err != nil {
		c.problem("archive.url", "%v", err)
	}

	if len(config.ArchiveKeys) == 0 {
		c.problem("archive.url", "the archive is always encrypted, so set archive.recipients; 'waxwing archive keygen' "+
			"makes a key")
	} else if _, err := archive.ParseRecipients(config.ArchiveKeys); err != nil {
		c.problem("archive.recipients", "%v", err)
	}
}
