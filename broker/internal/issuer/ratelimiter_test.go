package issuer

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/identity"
)

func TestIdentitiesShareNoLimitOfRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const identities = 5000
		limiter := newIdentityLimiter(rate.Every(time.Hour), 1)

		for round := range 3 {
			for i := range identities {
				who := identity.Principal(fmt.Sprint("service-", round, "-", i))
				if first, second := limiter.allow(who), limiter.allow(who); !first || second {
					t.Fatalf("%s is allowed: %t, and then: %t; want only the first", who, first, second)
				}
			}
			time.Sleep(time.Hour)
		}

		if kept := len(limiter.buckets); kept > 2*identities+1 {
			t.Errorf("%d buckets are kept, although only %d were in use at once", kept, identities)
		}
	})
}
