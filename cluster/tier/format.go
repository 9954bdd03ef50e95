package tier

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"math"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// The names of objects. They lie beside the folders of the archive, so that deleting an old archive spares them.
//
//	tier/CLUSTER/PARTITION/AT-RANDOM  records; in partition 0, a GC snapshot or a probe. archive.WriterSuffix follows
//	tier/marker/ID                    ties the bucket to tierstate.Tiering
//	tier/heir/CLUSTER/EPOCH           has the ID of the successor, which has taken over the objects of CLUSTER
//	tier/lineage/CLUSTER/EVERY        has the ancestors of CLUSTER, which writes a GC snapshot each EVERY ms
//
// An object is a sequence of parts. A part is a message of AES-256-GCM, whose key is derived from the key of the
// partition and the object's name (HKDF, RFC 5869):
//
//	+-------+--   --+-------+-------+     +----------+--------------------------+--------+
//	| block |  ...  | block | table |     | nonce 12 | ciphertext               | tag 16 |
//	+-------+--   --+-------+-------+     +----------+--------------------------+--------+
//
//	block: stored batches
//	table: version byte, the links to earlier objects, an entry for each block
const folder = "tier/"

// AncestryPrefix begins the names of the objects in which restored clusters name their ancestors.
const AncestryPrefix = folder + "lineage/"

// Prefix begins the names of the objects that a cluster has written.
func Prefix(cluster string) string { return folder + cluster + "/" }

// MarkerName returns the name of the marker of a tier.
func MarkerName(id string) string { return folder + "marker/" + id }

// SuccessorPrefix begins the names of the claims with which other clusters take over a cluster's objects.
func SuccessorPrefix(cluster string) string { return folder + "heir/" + cluster + "/" }

// PartitionPrefix begins the names of the objects that a cluster has written for a partition.
func PartitionPrefix(cluster string, id topic.PartitionID) string {
	return fmt.Sprintf("%s%016x/", Prefix(cluster), uint64(id))
}

// Name returns the name of an object. Names sort by partition.
func Name(id topic.PartitionID, o tierstate.TierObject) string {
	return fmt.Sprintf("%s%016x-%08x%s", PartitionPrefix(o.Cluster, id), o.At, o.Random, archive.WriterSuffix(o.Writer))
}

// ParseName is the inverse of Name. ok is false for any other name.
func ParseName(name string) (id topic.PartitionID, o tierstate.TierObject, ok bool) {
	cluster, rest, _ := strings.Cut(strings.TrimPrefix(name, folder), "/")
	o.Cluster = cluster
	rest, o.Writer = archive.CutWriter(rest)
	_, _ = fmt.Sscanf(rest, "%x/%x-%x", &id, &o.At, &o.Random) // the comparison below catches every error

	return id, o, Name(id, o) == name
}

// table is the last part of an object.
type table struct {
	links  []tierstate.TierLink
	blocks []entry
}

// blocksMax limits the blocks of an object.
const blocksMax = 4096

// entry describes a block. It has all offsets from base to next-1.
type entry struct {
	base, next topic.Offset
	bytes      uint64 // the size of its stored batches
	lastMs     int64  // the latest append time
	maxMs      int64  // the largest timestamp; at least 0
	part       tierstate.ObjectRange
}

func (e *entry) offsets() topic.OffsetRange { return topic.OffsetRange{From: e.base, End: e.next} }

// fields leaves out the name of the object, because a block is always in the same object as its table.
func (e *entry) fields(f *codec.Fields) {
	codec.UintMax(f, &e.base, math.MaxInt64)
	codec.UintMax(f, &e.next, math.MaxInt64)
	codec.Uint(f, &e.bytes)
	f.Int(&e.lastMs)
	f.Int(&e.maxMs)
	codec.UintMax(f, &e.part.Pos, math.MaxUint32)
	codec.UintMax(f, &e.part.Size, math.MaxInt32)
	f.Fixed(e.part.Sum[:])
}

// entryOf describes a whole object as if it were one block.
func entryOf(l *tierstate.TierLink) *entry {
	return &entry{base: l.Base, next: l.Next, bytes: l.Bytes, lastMs: l.LastMs, maxMs: l.MaxMs, part: l.Table}
}

func (t *table) fields(f *codec.Fields) {
	tierstate.TierLinksFields(f, &t.links, tierstate.TierLinksMax+tierstate.TierObjectsMax)
	codec.Packed(f, &t.blocks, blocksMax, (*entry).fields)
}

func (t *table) encode(version uint8) []byte {
	return codec.AppendFields(format.Tier.AppendHeader(nil, version), t.fields)
}

func parseTable(b []byte, object tierstate.TierObject) (*table, error) {
	t := new(table)
	err := parse(b, t.fields)

	for i := range t.blocks {
		t.blocks[i].part.TierObject = object
	}

	return t, err
}

// parse decodes a table or a GC snapshot. Errors wrap storage.ErrCorrupt or format.ErrNewer.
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
func cipherFor(key *tierstate.TierKey, name string) (cipher.AEAD, error) {
	objectKey, err := hkdf.Key(sha256.New, key[:], nil, "waxwing "+name, len(key))
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(objectKey)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
