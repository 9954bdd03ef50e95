package renew_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/renew"
)

// TestRunDoesNotBackOffFromABusyFolder: with growing pauses, the holders in one folder all try again at the same
// moments, one succeeds every 30 s, and the certificates of the others expire.
func TestRunDoesNotBackOffFromABusyFolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cert := identitytest.New(t).ClientFiles("orders").Cert
		left, err := renew.IfDue(t.Context(), cert, nil)
		must(t, err)
		time.Sleep(left)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		attempts := 0
		renew.Run(ctx, cert, func(context.Context) error {
			attempts++
			return renew.ErrBusy
		}, func(err error) { t.Error(err) })
		if attempts < 60 {
			t.Errorf("%d attempts in a minute, want at least one a second", attempts)
		}
	})
}
