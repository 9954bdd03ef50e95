package protocol

import (
	"strings"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// ShortenReason makes an error fit into Settlement.Reason. It cuts the middle out, because some languages name the
// error in the first line of a trace, and others in the last.
func ShortenReason(reason string) string {
	reason = strings.ToValidUTF8(reason, "\uFFFD")
	if len(reason) <= ruleBytes {
		return reason
	}

	const startBytes = 128
	start := codec.CutText(reason, startBytes) + "…"
	end := reason[len(reason)-(ruleBytes-len(start)):]
	return start + strings.ToValidUTF8(end, "")
}
