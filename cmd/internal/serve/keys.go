package serve

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// keyFileEvery is how often encryption.key_file is read.
const keyFileEvery = time.Second

// keyLoader keeps the encryption keys of a node up to date.
type keyLoader struct {
	ring keyring.Ring
	log  *slog.Logger

	mu     sync.Mutex
	config *config.Config // Guarded by mu. The last configuration whose keys could be loaded.
}

// load loads the keys that a configuration names. After an error, the previous keys stay in force.
func (k *keyLoader) load(ctx context.Context, c *config.Config) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.loadLocked(ctx, c)
}

func (k *keyLoader) loadLocked(ctx context.Context, c *config.Config) error {
	changed, err := c.LoadKeys(ctx, &k.ring)
	if changed {
		k.log.Info("encryption keys loaded", "current", k.ring.Current().String(), "all", fmt.Sprint(k.ring.IDs()))
	}
	if err == nil {
		k.config = c
	}
	return err
}

// watch reloads the key file regularly until ctx ends. It logs an error only once while that error persists.
func (k *keyLoader) watch(ctx context.Context) {
	var reported string
	for range tick.Aligned(ctx, keyFileEvery) {
		var err error
		k.mu.Lock()
		if k.config.Keys.File != "" {
			err = k.loadLocked(ctx, k.config)
		}
		k.mu.Unlock()

		if err != nil && err.Error() != reported {
			k.log.Error("the encryption keys were not reloaded; the previous ones stay in force", "error", err)
		}
		reported = fmt.Sprint(err)
	}
}
