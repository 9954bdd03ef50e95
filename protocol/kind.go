package protocol

import (
	"fmt"
	"math"
	"strconv"
)

// Kind identifies a message type. It is the first element of every frame. The constants are in the files of the
// messages.
type Kind uint8

// kindInfo describes a kind.
type kindInfo struct {
	kind  Kind
	name  string         // in PROTOCOL.md
	empty func() Message // makes an empty message
}

// kindOf describes the kind of the message type T.
func kindOf[T any, M interface {
	*T
	Message
}](name string) kindInfo {
	return kindInfo{M(nil).Kind(), name, func() Message { return M(new(T)) }}
}

// kinds has every kind of this version, indexed by number.
var kinds = tableOf(
	connectionKinds,
	publishKinds,
	plainPublishKinds,
	scheduleKinds,
	subscribeKinds,
	topicKinds,
	deadKinds,
	groupKinds,
	consumeKinds,
	takeKinds,
	policyKinds,
	revocationKinds,
	certificateKinds,
	callKinds,
	identityKinds,
	storageKinds,
	snapshotKinds,
	clusterKinds,
	peerKinds,
	forwardKinds,
	segmentKinds,
	leaseKinds,
)

// tableOf builds the table of kinds. Two kinds with one number are a mistake in this package.
func tableOf(families ...[]kindInfo) (table [math.MaxUint8 + 1]kindInfo) {
	for _, family := range families {
		for _, k := range family {
			if table[k.kind].empty != nil {
				panic(fmt.Sprintf("%s and %s both have kind number %d", table[k.kind].name, k.name, k.kind))
			}
			table[k.kind] = k
		}
	}
	return table
}

// Known reports whether k is a kind of this version.
func (k Kind) Known() bool { return kinds[k].empty != nil }

// String is the kind's name in PROTOCOL.md.
func (k Kind) String() string {
	if k.Known() {
		return kinds[k].name
	}
	return "KIND_" + strconv.Itoa(int(k))
}

// Kinds lists every kind of this version, in order.
func Kinds() []Kind {
	var ks []Kind
	for k := range kinds {
		if kinds[k].empty != nil {
			ks = append(ks, Kind(k))
		}
	}
	return ks
}

// New makes an empty message of a known kind, or returns nil.
func New(k Kind) Message {
	if !k.Known() {
		return nil
	}
	return kinds[k].empty()
}
