package state

import (
	"reflect"

	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
)

// Recode decodes a command and encodes it again.
func Recode(cmd []byte) ([]byte, error) {
	k, body, err := splitHead(cmd)
	if err != nil {
		return nil, err
	}

	switch k {
	case kindPublish:
		return recode(body, decodePublish, AppendPublish)
	case kindPlainPublish:
		return recode(body, decodePlainPublish, AppendPlainPublish)
	case kindProduce:
		return recode(body, decodeProduce, AppendProduce)
	case kindSchedule:
		return recode(body, decodeSchedule, appendDecodedSchedule)
	case kindUntracedPublish:
		return recode(body, decodeUntracedPublish, AppendPlainPublish)
	case kindUntracedSchedule:
		return recode(body, decodeUntracedSchedule, appendDecodedSchedule)
	case kindCertifiedSchedule:
		return recode(body, decodeCertifiedSchedule, appendDecodedSchedule)
	}

	h, err := handlerOf(k)
	if err != nil {
		return nil, err
	}

	c := h.empty()
	if err := decode(body, k, c); err != nil {
		return nil, err
	}
	return encode(k, c), nil
}

func recode[C any](body []byte, decode func([]byte) (C, error), encode func([]byte, *C) []byte) ([]byte, error) {
	c, err := decode(body)
	if err != nil {
		return nil, err
	}
	return encode(nil, &c), nil
}

func appendDecodedSchedule(dst []byte, s *schedule) []byte {
	return AppendSchedule(dst, &Schedule{DueMs: s.dueMs, DelayMs: uint64(s.delayMs), Publish: s.Publish, Key: s.key,
		Digest: s.digest, UntracedDigest: s.untracedDigest, Credential: s.credential})
}

func decodePublish(body []byte) (producerstate.Publish, error) {
	var p producerstate.Publish
	err := readPublish(&p, body)
	return p, err
}

// Renumber makes the machine one of cluster n. Everything in it then has the ids of another cluster.
func (m *Machine) Renumber(n uint16) {
	m.moveIDs(func(uint64) uint64 { return 1 })
	m.setClusterNumber(n)
	m.publishView()
}

// Tried reports whether Try judges a command.
func Tried(cmd []byte) bool { return checks[CommandKind(cmd)] != nil }

// ForgetChain clears the chain, which covers the bytes of refused commands too.
func (m *Machine) ForgetChain() {
	m.next.chain = 0
	m.View().chain = 0
}

// Command is what Encode accepts.
type Command = command

// CommandTypes returns the struct type of each command that Encode accepts, by kind.
func CommandTypes() (types []reflect.Type) {
	for _, h := range handlers {
		if h.commandType != nil {
			types = append(types, h.commandType.Elem())
		}
	}
	return types
}
