package issuer

import (
	"fmt"
	"hash/maphash"

	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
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

func tooManyRequests(key string) *apierror.Error {
	return apierror.New(protocol.CodeOverloaded,
		fmt.Sprintf("%s sends more than %d certificate requests a second; try again later", key, requestsPerSecond))
}
