package take

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

const tokenKind = "lease"

// lease is the payload of a lease token. It only identifies a delivery and grants nothing: the coordinator knows who
// holds the lease.
type lease struct{ group, resets, partition, offset, attempt uint64 }

func (l *lease) fields(f *codec.Fields) {
	f.Uints(&l.group, &l.resets, &l.partition, &l.offset, &l.attempt)
}

func (l *lease) token(r *api.Request) string {
	return r.Token(tokenKind, codec.AppendStruct(nil, l.fields))
}

// withLease addresses a settlement to the delivery that a token names.
func withLease(r *api.Request, token string, s protocol.Settlement) (protocol.TakeSettlement, error) {
	payload, err := r.ParseToken(tokenKind, token)
	if err != nil {
		return protocol.TakeSettlement{}, err
	}

	var l lease
	if codec.Scan(payload, 1) != nil || codec.ReadStruct(payload, l.fields) != nil {
		return protocol.TakeSettlement{}, apierror.Invalid("the lease is malformed; send it as take returned it")
	}

	s.ID = l.partition
	s.Offset = int64(l.offset)
	s.Count = 1
	s.Attempt = l.attempt
	return protocol.TakeSettlement{GroupID: l.group, Resets: l.resets, Settlement: s}, nil
}
