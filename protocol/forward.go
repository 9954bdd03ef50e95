package protocol

import "github.com/waxwing-mq/waxwing/internal/codec"

// Kinds of messages in this file.
const (
	KindForward   Kind = 114 // from a node: commands for the leader; response: KindForwarded, one or more
	KindForwarded Kind = 115
)

var forwardKinds = []kindInfo{
	kindOf[Forward]("FORWARD"),
	kindOf[Forwarded]("FORWARDED"),
}

// Limits of forwarding.
const (
	ForwardCommandsMax = 4096 // commands of one FORWARD
	ForwardAnswersMax  = 4096 // answers of one FORWARDED

	// ForwardCommandBytesMax fits the largest possible batch with the other fields of its command.
	ForwardCommandBytesMax = RecordBytesMax + frameSlack
	forwardResultBytes     = 512 << 10 // fits the result of a publish whose batches were all refused

	// Caps of the frames on a link of purpose forward, in each direction.
	ForwardFrameBytesMax   = ForwardCommandBytesMax + frameSlack
	ForwardedFrameBytesMax = 1 << 20
)

// Forward carries commands to the leader, which proposes them in this order. The sender has authorized them under the
// given versions of the policy and the revocation list.
type Forward struct {
	PolicyVer     uint64
	RevocationVer uint64
	Commands      [][]byte // as package state encodes them
}

func (*Forward) Kind() Kind { return KindForward }
func (m *Forward) fields(f *codec.Fields) {
	codec.Uint(f, &m.PolicyVer)
	codec.Uint(f, &m.RevocationVer)
	codec.List(f, &m.Commands, ForwardCommandsMax,
		func(f *codec.Fields, v *[]byte) { f.Bin(v, ForwardCommandBytesMax) })
}

// Forwarded answers the next commands of the oldest unanswered Forward, in order. One Forward may get several of
// them; all of them come before the first answer to the next Forward.
type Forwarded struct {
	Answers []ForwardResult
}

func (*Forwarded) Kind() Kind { return KindForwarded }
func (m *Forwarded) fields(f *codec.Fields) {
	codec.Structs(f, &m.Answers, ForwardAnswersMax, (*ForwardResult).fields)
}

// ForwardResult is the outcome of one command.
type ForwardResult struct {
	Outcome Outcome // OutcomeNone means that the command was applied, and Result says how it ended
	Code    Code    // why the command was not applied; 0 with OutcomeNone
	Text    string
	Index   uint64 // the command's raft index; with CodeStale, the index to apply before authorizing again
	Result  []byte // as package state encodes it; empty unless applied
}

func (r *ForwardResult) fields(f *codec.Fields) {
	codec.Uint(f, &r.Outcome)
	codec.Uint(f, &r.Code)
	f.Text(&r.Text, textBytes)
	codec.Uint(f, &r.Index)
	f.Bin(&r.Result, forwardResultBytes)
}
