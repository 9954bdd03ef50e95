package issuer

import (
	"fmt"
	"hash/maphash"
	"maps"
	"sync"

	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Limits on the certificate requests of one address or identity.
const (
	requestsPerSecond = 2
	requestsBurst     = 20
)

// rateLimiter limits requests by a key. Keys share a fixed number of buckets, so unknown clients cannot make it grow.
type rateLimiter struct {
	seed    maphash.Seed
	buckets [1024]*rate.Limiter
}

func newRateLimiter(limit rate.Limit, burst int) *rateLimiter {
	l := &rateLimiter{seed: maphash.MakeSeed()}
	for i := range l.buckets {
		l.buckets[i] = rate.NewLimiter(limit, burst)
	}
	return l
}

func (l *rateLimiter) allow(key string) bool {
	return l.buckets[maphash.String(l.seed, key)%uint64(len(l.buckets))].Allow()
}

// identityLimiter limits requests by identity. It is for limits that recover slowly: with the shared buckets of
// rateLimiter, one identity could keep another from renewing its certificate.
type identityLimiter struct {
	limit rate.Limit
	burst int

	mu      sync.Mutex
	buckets map[identity.Principal]*rate.Limiter // Guarded by mu.
	sweepAt int                                  // Guarded by mu. The number of buckets that triggers the next sweep.
}

func newIdentityLimiter(limit rate.Limit, burst int) *identityLimiter {
	return &identityLimiter{limit: limit, burst: burst, buckets: map[identity.Principal]*rate.Limiter{}}
}

func (l *identityLimiter) allow(who identity.Principal) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	// A full bucket is the same as a new one, so it can go.
	if len(l.buckets) >= l.sweepAt {
		maps.DeleteFunc(l.buckets, func(_ identity.Principal, b *rate.Limiter) bool {
			return b.Tokens() >= float64(l.burst)
		})
		l.sweepAt = 2*len(l.buckets) + 1
	}

	if l.buckets[who] == nil {
		l.buckets[who] = rate.NewLimiter(l.limit, l.burst)
	}
	return l.buckets[who].Allow()
}

func tooManyRequests(key string) *apierror.Error {
	return apierror.New(protocol.CodeOverloaded,
		fmt.Sprintf("%s sends more than %d certificate requests a second; try again later", key, requestsPerSecond))
}
