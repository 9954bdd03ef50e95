package kafkasession

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kafka's batches may be compressed at any ratio, so a few bytes can cause much work. A batch may unpack to freeRatio
// times its size, as those of native clients may. The excess is limited for each request, and by a rate for each
// identity.
const (
	freeRatio            = 32
	excessBytesPerSecond = 32 << 20
)

var errUnpacksTooMuch = apierror.New(protocol.CodeOverloaded, "the earlier batches of this request have unpacked to "+
	"far more than 32 times their size; send this one again, in a smaller request")

// excess counts the bytes that the batches of one request have unpacked to beyond freeRatio.
type excess int

// admit refuses a compressed batch if its request has unpacked too much already. Otherwise it waits until the
// identity's rate has covered the earlier excess. The first batch of a request is never refused, so a client that
// repeats the others makes progress.
func (e excess) admit(c *session.Caller) *apierror.Error {
	if int(e) >= c.Node.Limits.ProduceBytes() {
		return errUnpacksTooMuch
	}
	meter := &c.Account.Unpacked
	wait := meter.Wait(excessBytesPerSecond, meter.Take(excessBytesPerSecond, 0))
	if wait > 0 && !tick.Pause(c.Context(), wait) {
		return apierror.ErrShutdown
	}
	return nil
}

// chargeUnpacked charges the growth of a batch to its request and its identity, even if the batch was refused
// afterwards.
func (b *ProduceBatch) chargeUnpacked(c *session.Caller) {
	if more := b.unpacked - b.Received; more > 0 {
		c.ChargeGrowth(topic.Name(b.Topic), more)
	}
	if bytes := b.unpacked - freeRatio*b.Received; bytes > 0 {
		b.Request.unpacked += excess(bytes)
		c.Account.Unpacked.Take(excessBytesPerSecond, int64(bytes))
	}
}
