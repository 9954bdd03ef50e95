package protocol

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Kinds of messages in this file. Nodes send all of them, on a link of purpose group.
const (
	KindLeaseJoin   Kind = 128
	KindLeaseLeave  Kind = 129
	KindLeaseSettle Kind = 130 // response: KindSettled
	KindLeaseReturn Kind = 131
	KindLeaseAssign Kind = 132 // from the leader, request id 0
	KindLeaseEnd    Kind = 133 // from the leader, request id 0
	KindLeaseCount  Kind = 134 // response: KindLeaseCounts
	KindLeaseCounts Kind = 135
)

var leaseKinds = []kindInfo{
	kindOf[LeaseJoin]("LEASE_JOIN"),
	kindOf[LeaseLeave]("LEASE_LEAVE"),
	kindOf[LeaseSettle]("LEASE_SETTLE"),
	kindOf[LeaseReturn]("LEASE_RETURN"),
	kindOf[LeaseAssign]("LEASE_ASSIGN"),
	kindOf[LeaseEnd]("LEASE_END"),
	kindOf[LeaseCount]("LEASE_COUNT"),
	kindOf[LeaseCounts]("LEASE_COUNTS"),
}

// LeaseFrameBytesMax caps the frames on a link of purpose group, leaseRangesMax the ranges of one LeaseAssign.
const (
	LeaseFrameBytesMax = 2 << 20
	leaseRangesMax     = HeldMax // each range has at least one record, and no member gets more records than this
)

// leaseAddressBytes has room for an IPv6 address with its zone and port.
const leaseAddressBytes = 128

// LeaseJoin registers a client of the sender as a member of a group at the coordinator. Registration identifies the
// member on this link.
type LeaseJoin struct {
	Registration  uint64
	RevocationVer uint64 // the version of the revocation list that the client was checked against
	Group         string
	ID            uint64 // the group's ID, as the sender knows it
	Resets        uint64
	Member        [16]byte
	Principal     string // the client's identity
	SPKI          []byte
	Window        uint32
	Held          []HeldRecord // everything that the member holds
	Epoch         uint64
	Buffers       bool
	Address       string // from which the client has connected; empty from a node before release 0.3.0
}

func (*LeaseJoin) Kind() Kind { return KindLeaseJoin }
func (m *LeaseJoin) fields(f *codec.Fields) {
	codec.Uint(f, &m.Registration)
	codec.Uint(f, &m.RevocationVer)
	codec.Str(f, &m.Group, topic.MaxBytes)
	codec.Uint(f, &m.ID)
	codec.Uint(f, &m.Resets)
	f.Fixed(m.Member[:])
	codec.Str(f, &m.Principal, identityBytes)
	f.Bin(&m.SPKI, 32)
	codec.Uint(f, &m.Window)
	codec.Structs(f, &m.Held, HeldMax, (*HeldRecord).fields)
	codec.Uint(f, &m.Epoch)
	f.Bool(&m.Buffers)
	if !f.Missing() {
		f.Text(&m.Address, leaseAddressBytes)
	}
}

// LeaseLeave ends a registration. Other members get the records that are not in Held at once. They also get those in
// Held, which count as delivered, unless Lost says that the member may come back for them.
type LeaseLeave struct {
	Registration uint64
	Lost         bool
	Held         []HeldRecord
}

func (*LeaseLeave) Kind() Kind { return KindLeaseLeave }
func (m *LeaseLeave) fields(f *codec.Fields) {
	codec.Uint(f, &m.Registration)
	f.Bool(&m.Lost)
	codec.Structs(f, &m.Held, HeldMax, (*HeldRecord).fields)
}

// LeaseSettle settles deliveries of a member. The answer is Settled or Error.
type LeaseSettle struct {
	Registration  uint64
	RevocationVer uint64
	Items         []Settlement
}

func (*LeaseSettle) Kind() Kind { return KindLeaseSettle }
func (m *LeaseSettle) fields(f *codec.Fields) {
	codec.Uint(f, &m.Registration)
	codec.Uint(f, &m.RevocationVer)
	codec.Structs(f, &m.Items, SettlementsMax, (*Settlement).fields)
}

// LeaseReturn returns records that never reached the member.
type LeaseReturn struct {
	Registration uint64
	Range        LeasedRange
	DelayMs      uint64 // the time until the records may be leased again
}

func (*LeaseReturn) Kind() Kind { return KindLeaseReturn }
func (m *LeaseReturn) fields(f *codec.Fields) {
	codec.Uint(f, &m.Registration)
	f.Struct(m.Range.fields)
	codec.Uint(f, &m.DelayMs)
}

// LeasedRange is a range of records in a partition.
type LeasedRange struct {
	ID      uint64 // the partition's ID
	Offset  int64
	Count   uint32
	Attempt uint64
}

func (r *LeasedRange) fields(f *codec.Fields) {
	codec.Uint(f, &r.ID)
	f.Int(&r.Offset)
	codec.Uint(f, &r.Count)
	codec.Uint(f, &r.Attempt)
}

// LeaseAssign leases records to a member. The member's node must have applied the raft index Applied before it reads
// them.
type LeaseAssign struct {
	Registration uint64
	Applied      uint64
	Ranges       []LeasedRange
}

func (*LeaseAssign) Kind() Kind { return KindLeaseAssign }
func (m *LeaseAssign) fields(f *codec.Fields) {
	codec.Uint(f, &m.Registration)
	codec.Uint(f, &m.Applied)
	codec.Structs(f, &m.Ranges, leaseRangesMax, (*LeasedRange).fields)
}

// LeaseEnd says that the coordinator does not know a member, or not yet.
type LeaseEnd struct {
	Registration uint64
	Code         Code
	Text         string
}

func (*LeaseEnd) Kind() Kind { return KindLeaseEnd }
func (m *LeaseEnd) fields(f *codec.Fields) {
	codec.Uint(f, &m.Registration)
	codec.Uint(f, &m.Code)
	f.Text(&m.Text, textBytes)
}

// LeaseCountMax is the most groups of one LeaseCount.
const LeaseCountMax = 10_000

// LeaseCount asks the leader for the members and leases of many groups.
type LeaseCount struct {
	Groups []uint64 // their ids
}

func (*LeaseCount) Kind() Kind { return KindLeaseCount }
func (m *LeaseCount) fields(f *codec.Fields) {
	codec.List(f, &m.Groups, LeaseCountMax, codec.Uint[uint64])
}

// LeaseCounts answers LeaseCount. It leaves out the groups that have had no member for some seconds.
type LeaseCounts struct {
	Groups []GroupCount
	Erased []GroupErased // the groups that have lost jobs to erasure recently; none from a node before release 0.3.0
}

func (*LeaseCounts) Kind() Kind { return KindLeaseCounts }
func (m *LeaseCounts) fields(f *codec.Fields) {
	codec.Structs(f, &m.Groups, LeaseCountMax, (*GroupCount).fields)
	if !f.Missing() {
		codec.Structs(f, &m.Erased, LeaseCountMax, (*GroupErased).fields)
	}
}

// GroupErased counts the jobs that one group would have delivered again, but that erasure has deleted.
type GroupErased struct {
	ID   uint64
	Jobs uint64
}

func (e *GroupErased) fields(f *codec.Fields) {
	codec.Uint(f, &e.ID)
	codec.Uint(f, &e.Jobs)
}

// GroupCount counts the members and leases of one group.
type GroupCount struct {
	ID           uint64
	Members      uint64
	InFlight     uint64
	Redeliveries uint64 // the records in flight that have failed or were postponed before
	BusyRanks    uint64 // has the bit 1<<rank for each rank that was worked on within a minute; 0 before release 0.4.0
}

func (c *GroupCount) fields(f *codec.Fields) {
	codec.Uint(f, &c.ID)
	codec.Uint(f, &c.Members)
	codec.Uint(f, &c.InFlight)
	codec.Uint(f, &c.Redeliveries)
	if !f.Missing() {
		codec.Uint(f, &c.BusyRanks)
	}
}
