package protocol

import "github.com/waxwing-mq/waxwing/internal/codec"

// KindMembers identifies Members.
const KindMembers Kind = 163 // sent by the broker with request ID 0

var membersKinds = []kindInfo{kindOf[Members]("MEMBERS")}

// FeatureMembers in HELLO asks for Members, after WELCOME and after each change.
const FeatureMembers = "members"

// MemberAddressesMax is the most addresses that Members has.
const MemberAddressesMax = 64

// Members lists the addresses at which a client can reach its cluster. With the feature `members`, the broker sends it
// before the first response and after each change. A node sends none while it is fenced, has no quorum or has no peer
// port, so a client MUST NOT wait for it.
//
//   - Each list replaces the previous one. A client that moves to another cluster MUST discard its list.
//   - A client MUST verify a discovered address like any other. It MUST send nothing but HELLO until WELCOME shows the
//     list's cluster ID and no `replaced_by`.
//   - On each reconnect, a client SHOULD resolve its configured servers again and give them a head start of 1 s. If one
//     of them rejects it permanently, it SHOULD NOT try discovered addresses.
//   - Any address may be unreachable, so connection attempts SHOULD overlap, starting 250 ms apart.
type Members struct {
	Cluster   string   // The ID of the cluster to which the addresses belong.
	Addresses []string // The client address (HOST:PORT) of each voter, sorted.
}

func (*Members) Kind() Kind { return KindMembers }
func (m *Members) fields(f *codec.Fields) {
	codec.Str(f, &m.Cluster, nameBytes)
	codec.List(f, &m.Addresses, MemberAddressesMax, memberAddress)
}

func memberAddress(f *codec.Fields, v *string) { codec.Str(f, v, addressBytes) }
