package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

const plainPublishFields = 4

// PlainPublishOverheadBytes is the most that AppendPlainPublish adds to AppendPublish.
const PlainPublishOverheadBytes = 1 + 18 + 18 + 9 + untracedOverheadBytes

// AppendPlainPublish encodes c.
func AppendPlainPublish(dst []byte, c *producerstate.PlainPublish) []byte {
	dst = appendKeyedHead(dst, kindPlainPublish, kindUntracedPublish, plainPublishFields, c.UntracedDigest)
	dst = codec.AppendBin(codec.AppendBin(dst, c.Key[:]), c.Digest[:])
	return appendPublishFields(codec.AppendArray(codec.AppendUint(dst, c.Memo), publishFields), &c.Publish)
}

// decodePlainPublish reads the fields in place.
func decodePlainPublish(body []byte) (p producerstate.PlainPublish, err error) {
	c := codec.NewCursor(body)
	if c.Array(plainPublishFields) != plainPublishFields {
		c.Fail(codec.ErrCount)
	}

	c.Fixed(p.Key[:])
	c.Fixed(p.Digest[:])
	p.Memo = c.Uint()
	if c.Err() != nil {
		return p, fmt.Errorf("%w: plain publish: %w", ErrMalformed, c.Err())
	}

	err = readPublish(&p.Publish, c.Rest())
	return p, err
}

// A PlainPublish or Schedule with an UntracedDigest has a kind of its own, which wraps the usual fields:
//
//	[untraced digest, [the fields of the usual kind]]
const (
	untracedFields        = 2
	untracedOverheadBytes = 1 + 18
)

// appendKeyedHead begins a command of the kind usual, or of the kind wrapper if it has an untraced digest.
func appendKeyedHead(dst []byte, usual, wrapper kind, fields int, untraced [16]byte) []byte {
	if untraced == [16]byte{} {
		return appendHead(dst, usual, fields)
	}

	dst = appendHead(dst, wrapper, untracedFields)
	dst = codec.AppendBin(dst, untraced[:])
	return codec.AppendArray(dst, fields)
}

// cutUntraced splits the body of a wrapper into the digest and the body of the usual kind.
func cutUntraced(body []byte) (untraced [16]byte, rest []byte, err error) {
	c := codec.NewCursor(body)
	if c.Array(untracedFields) != untracedFields {
		c.Fail(codec.ErrCount)
	}

	c.Fixed(untraced[:])
	if untraced == [16]byte{} {
		c.Fail(codec.ErrRange)
	}
	if c.Err() != nil {
		return untraced, nil, fmt.Errorf("%w: untraced digest: %w", ErrMalformed, c.Err())
	}
	return untraced, c.Rest(), nil
}

func decodeUntracedPublish(body []byte) (producerstate.PlainPublish, error) {
	untraced, rest, err := cutUntraced(body)
	if err != nil {
		return producerstate.PlainPublish{}, err
	}

	c, err := decodePlainPublish(rest)
	c.UntracedDigest = untraced
	return c, err
}
