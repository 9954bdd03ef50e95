package tier

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"math"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// The names of objects. They lie beside the folders of the archive, so that deleting an old archive spares them.
//
//	tier/CLUSTER/PARTITION/AT-RANDOM  a data object or a list object; in partition 0, a mark
//	tier/marker/ID                    ties the bucket to state.Tiering
//	tier/heir/CLUSTER/EPOCH           has the ID of the cluster that has taken over the objects of CLUSTER
//	tier/copy/CLUSTER                 says that two clusters have this ID
//
// An object is a row of parts, and then the size of the last one. A part is a message of AES-256-GCM, whose key is
// derived from the key of the partition and the object's name (HKDF, RFC 5869):
//
//	+-------+--   --+-------+-------+---------+     +----------+--------------------------+--------+
//	| block |  ...  | block | table | size u32|     | nonce 12 | ciphertext               | tag 16 |
//	+-------+--   --+-------+-------+---------+     +----------+--------------------------+--------+
//	| page  |  ...  | page  | head  | size u32|     block: stored batches
//	+-------+--   --+-------+-------+---------+     table, page, head: version byte, packed entries
const (
	folder       = "tier/"
	trailerBytes = 4
)

// Prefix begins the names of the objects that a cluster has written.
func Prefix(cluster string) string { return folder + cluster + "/" }

// MarkerName returns the name of the marker of a tier.
func MarkerName(id string) string { return folder + "marker/" + id }

// HeirPrefix begins the names of the claims to a cluster's objects.
func HeirPrefix(cluster string) string { return folder + "heir/" + cluster + "/" }

// CopyName returns the name of the object that says that a cluster has a copy.
func CopyName(cluster string) string { return folder + "copy/" + cluster }

// Name returns the name of an object. Names sort by partition.
func Name(id topic.PartitionID, o state.TierObject) string {
	return fmt.Sprintf("%s%016x/%016x-%016x", Prefix(o.Cluster), uint64(id), o.At, o.Random)
}

// ParseName is the inverse of Name. ok is false for any other name.
func ParseName(name string) (id topic.PartitionID, o state.TierObject, ok bool) {
	cluster, rest, _ := strings.Cut(strings.TrimPrefix(name, folder), "/")
	_, _ = fmt.Sscanf(rest, "%x/%x-%x", &id, &o.At, &o.Random)
	o.Cluster = cluster
	return id, o, Name(id, o) == name
}

// Levels of entries. A page is one level above its entries.
const (
	levelBlock  = 0
	levelTable  = 1
	levelFormer = math.MaxUint8 // a head that could not be read when the next one was written
)

// entry describes a block, or a list with all that it leads to. It has all offsets from base to next-1.
type entry struct {
	level      uint8
	base, next topic.Offset
	bytes      uint64 // of stored batches
	lastMs     int64  // the latest append time
	maxMs      int64  // the largest timestamp; at least 0
	part       state.TierPart
}

func (e *entry) fields(f *codec.Fields) {
	codec.Uint(f, &e.level)
	codec.UintMax(f, &e.base, math.MaxInt64)
	codec.UintMax(f, &e.next, math.MaxInt64)
	codec.Uint(f, &e.bytes)
	f.Int(&e.lastMs)
	f.Int(&e.maxMs)
	e.part.Fields(f)
}

// entriesMax limits a list. A table is the longest: it ends there.
const entriesMax = 4096

// summary returns the entry for a list, without its part.
func summary(level uint8, list []entry) entry {
	all := entry{level: level, base: list[0].base, next: list[len(list)-1].next}
	for _, e := range list {
		all.bytes, all.lastMs, all.maxMs = all.bytes+e.bytes, max(all.lastMs, e.lastMs), max(all.maxMs, e.maxMs)
	}
	return all
}

// appendList encodes a list of an object. Entries leave that object's name out.
func appendList(dst []byte, version uint8, own state.TierObject, list []entry) []byte {
	return codec.AppendFields(format.Tier.AppendHeader(dst, version), func(f *codec.Fields) {
		codec.Packed(f, &list, entriesMax, func(e *entry, f *codec.Fields) {
			short := *e
			if short.part.TierObject == own {
				short.part.TierObject = state.TierObject{}
			}
			short.fields(f)
		})
	})
}

func parseList(b []byte, own state.TierObject) (list []entry, err error) {
	err = parse(b, func(f *codec.Fields) { codec.Packed(f, &list, entriesMax, (*entry).fields) })
	for i := range list {
		if list[i].part.Cluster == "" {
			list[i].part.TierObject = own
		}
	}
	return list, err
}

// parse reads a list or a mark. Errors wrap storage.ErrCorrupt or format.ErrNewer.
func parse(b []byte, fields func(*codec.Fields)) error {
	b, err := format.Tier.CutHeader(b, storage.ErrCorrupt)
	if err != nil {
		return err
	} else if err := codec.ReadAll(b, fields); err != nil {
		return fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
	}
	return nil
}

// cipherFor returns the cipher of one object.
func cipherFor(key *state.TierKey, name string) (cipher.AEAD, error) {
	own, err := hkdf.Key(sha256.New, key[:], nil, "waxwing "+name, len(key))
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(own)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
