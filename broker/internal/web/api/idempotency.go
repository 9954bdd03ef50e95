package api

import (
	"crypto/sha256"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
)

const idempotencyKeyBytesMax = 255

// IdempotencyParam is the header that Request.IdempotencyKey reads.
var IdempotencyParam = Param{Name: "Idempotency-Key", In: "header",
	Doc: "A repeat of the request with this key stores nothing again, for ten minutes."}

// IdempotencyKey returns the key of a request, or "" if it has none.
func (r *Request) IdempotencyKey() (string, error) {
	keys := r.Header[IdempotencyParam.Name]
	switch {
	case keys == nil:
		return "", nil
	case len(keys) > 1 || keys[0] == "" || len(keys[0]) > idempotencyKeyBytesMax:
		return "", apierror.Invalid("send one %s of 1 to %d bytes", IdempotencyParam.Name, idempotencyKeyBytesMax)
	}
	return keys[0], nil
}

// DigestOf hashes a label together with content. The label must not contain a line break, which separates the two.
func DigestOf(label string, content []byte) [16]byte {
	h := sha256.New()
	h.Write([]byte(label + "\n"))
	h.Write(content)
	return [16]byte(h.Sum(nil))
}
