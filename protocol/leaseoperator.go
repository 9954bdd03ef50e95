package protocol

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. Nodes send them on a link of purpose group, from cluster version 4 on.
const (
	KindLeaseFind    Kind = 142 // response: KindLeasesFound
	KindLeasesFound  Kind = 143
	KindLeaseOperate Kind = 144 // response: KindSettled, which lists the records that were left alone
)

var leaseOperatorKinds = []kindInfo{
	kindOf[LeaseFind]("LEASE_FIND"),
	kindOf[LeasesFound]("LEASES_FOUND"),
	kindOf[LeaseOperate]("LEASE_OPERATE"),
}

// LeaseFind asks the leader who holds one record in each of some groups.
type LeaseFind struct {
	ID     uint64 // of the partition
	Offset int64
	Groups []uint64
}

// Kind implements Message.
func (*LeaseFind) Kind() Kind { return KindLeaseFind }

func (m *LeaseFind) fields(f *codec.Fields) {
	codec.Uint(f, &m.ID)
	f.Int(&m.Offset)
	codec.List(f, &m.Groups, RecordGroupsMax, codec.Uint[uint64])
}

// LeasesFound has an entry for each group of a LeaseFind in which the record is leased.
type LeasesFound struct {
	Leases []FoundLease
}

// Kind implements Message.
func (*LeasesFound) Kind() Kind { return KindLeasesFound }

func (m *LeasesFound) fields(f *codec.Fields) {
	codec.Structs(f, &m.Leases, RecordGroupsMax, (*FoundLease).fields)
}

// FoundLease describes a lease and its holder.
type FoundLease struct {
	Group    uint64
	Attempt  uint64 // the number of the delivery, including postponed ones
	AgeMs    uint64
	Identity string
	Address  string
	Node     string
}

func (l *FoundLease) fields(f *codec.Fields) {
	f.Uints(&l.Group, &l.Attempt, &l.AgeMs)
	codec.Str(f, &l.Identity, identityBytes)
	codec.Str(f, &l.Address, leaseAddressBytes)
	codec.Str(f, &l.Node, identityBytes)
}

// LeaseOperate passes a part of a RecordChange to the leader. The sender has checked the operator's permissions.
type LeaseOperate struct {
	RevocationVer uint64 // the version of the revocation list that the operator was checked against
	Principal     string
	SPKI          [32]byte
	Group         string
	ID, Resets    uint64
	Op            uint8        // as in RecordChange
	Records       []HeldRecord // their attempts are ignored
}

// Kind implements Message.
func (*LeaseOperate) Kind() Kind { return KindLeaseOperate }

func (m *LeaseOperate) fields(f *codec.Fields) {
	codec.Uint(f, &m.RevocationVer)
	codec.Str(f, &m.Principal, identityBytes)
	f.Fixed(m.SPKI[:])
	codec.Str(f, &m.Group, topic.MaxBytes)
	f.Uints(&m.ID, &m.Resets)
	codec.Uint(f, &m.Op)
	codec.Structs(f, &m.Records, SettlementsMax, (*HeldRecord).fields)
}
