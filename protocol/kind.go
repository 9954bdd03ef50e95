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
	kind   Kind
	name   string         // the name in the frame catalog
	empty  func() Message // makes an empty message
	strict bool           // an unknown field is an error; set for management requests
}

// pointerTo is a message type.
type pointerTo[T any] interface {
	*T
	Message
}

// kindOf describes the kind of a message that lists its fields.
func kindOf[T any, M interface {
	*T
	positional
}](name string) kindInfo {
	return answerOf[T, M](name)
}

// answerOf describes the kind of a management answer. Readers skip the fields that later versions add.
func answerOf[T any, M pointerTo[T]](name string) kindInfo {
	return kindInfo{kind: M(nil).Kind(), name: name, empty: func() Message { return M(new(T)) }}
}

// requestOf describes the kind of a management request. A node refuses fields that it does not know, because it could
// not do what they ask for.
func requestOf[T any, M pointerTo[T]](name string) kindInfo {
	k := answerOf[T, M](name)
	k.strict = true
	return k
}

// kinds has every kind of this version, indexed by number.
var kinds = tableOf(
	connectionKinds,
	publishKinds,
	plainPublishKinds,
	scheduleKinds,
	transactionKinds,
	subscribeKinds,
	topicKinds,
	deadKinds,
	importKinds,
	groupKinds,
	consumeKinds,
	takeKinds,
	policyKinds,
	revocationKinds,
	certificateKinds,
	callKinds,
	identityKinds,
	quotaKinds,
	storageKinds,
	snapshotKinds,
	clusterKinds,
	chainKinds,
	fenceKinds,
	membersKinds,
	tierKinds,
	checkKinds,
	previewKinds,
	peerKinds,
	forwardKinds,
	segmentKinds,
	leaseKinds,
	leaseOperatorKinds,
	recordStatusKinds,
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

// Management reports whether messages of this kind have one field, a map with named values.
func (k Kind) Management() bool {
	_, ok := New(k).(positional)
	return k.Known() && !ok
}

// String is the kind's name in docs/reference/frames.md or docs/internals/links.md.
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
