package protocol

import (
	"strconv"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file.
const (
	KindPeerHello   Kind = 112 // from a node: first frame of a link; response: KindPeerWelcome or KindRefused
	KindPeerWelcome Kind = 113
)

var peerKinds = []kindInfo{
	kindOf[PeerHello]("PEER_HELLO"),
	kindOf[PeerWelcome]("PEER_WELCOME"),
}

// PeerPurpose says what a link between two nodes is for.
type PeerPurpose uint8

// Purposes.
const (
	PeerRaft     PeerPurpose = 1 // raft's own requests
	PeerForward  PeerPurpose = 2 // commands for the leader
	PeerGroup    PeerPurpose = 3 // leases of consumer groups
	PeerSegments PeerPurpose = 4 // sealed segments
	PeerControl  PeerPurpose = 5 // figures of nodes, and changes of members
	PeerRead     PeerPurpose = 6 // how far the leader has committed, for linearizable reads
	PeerRequest  PeerPurpose = 7 // requests for responders of another node

	// PeerCommit carries no messages. While it is open, the leader sends the commit index to the other node at once.
	PeerCommit PeerPurpose = 8

	PeerChain PeerPurpose = 9  // hashes of the applied entries
	PeerFence PeerPurpose = 10 // one FENCE, from a node of another cluster
)

var purposeNames = [...]string{PeerRaft: "raft", PeerForward: "forward", PeerGroup: "group", PeerSegments: "segments",
	PeerControl: "control", PeerRead: "read", PeerRequest: "request", PeerCommit: "commit", PeerChain: "chain",
	PeerFence: "fence"}

// String is the purpose's name in docs/internals/links.md.
func (p PeerPurpose) String() string {
	if int(p) < len(purposeNames) && purposeNames[p] != "" {
		return purposeNames[p]
	}
	return "purpose_" + strconv.Itoa(int(p))
}

// PeerHello is the first frame of a link between nodes. The node that connects sends it.
type PeerHello struct {
	Versions      []uint64 // the versions of the link protocol that the sender speaks, best first
	Cluster       string   // the ID of the sender's cluster; empty if it belongs to none yet
	From          string   // the sender's node id; its certificate must say the same
	To            string   // the ID of the node that the sender expects to reach
	Group         string   // raft group
	Purpose       PeerPurpose
	Disk          string // incarnation of the sender's data folder
	Software      string
	Features      []string
	Client        string // HOST:PORT of the sender for clients
	VersionMax    uint8  // the highest cluster version that the sender's program can work in
	Bootstrap     string // one word that identifies the nodes that the sender waits for; empty once it has a log
	EncryptionKey []byte // the public key for encrypting secrets to the sender: 32 bytes, or empty
	Start         NodeStart
}

func (*PeerHello) Kind() Kind { return KindPeerHello }
func (m *PeerHello) fields(f *codec.Fields) {
	codec.List(f, &m.Versions, versionsMax, codec.Uint[uint64])
	codec.Str(f, &m.Cluster, nameBytes)
	codec.Str(f, &m.From, nameBytes)
	codec.Str(f, &m.To, nameBytes)
	codec.Str(f, &m.Group, nameBytes)
	codec.Uint(f, &m.Purpose)
	codec.Str(f, &m.Disk, nameBytes)
	f.Text(&m.Software, nameBytes)
	codec.List(f, &m.Features, featuresMax, feature)
	codec.Str(f, &m.Client, addressBytes)
	codec.Uint(f, &m.VersionMax)
	codec.Str(f, &m.Bootstrap, nameBytes)
	f.Bin(&m.EncryptionKey, encryptionKeyBytes)
	f.Struct(m.Start.fields)
	trialField(f)
}

// NodeStart describes the disk of a node when its process started. Its numbers never fall, unless the disk was lost,
// damaged, or replaced by an older copy.
type NodeStart struct {
	Number uint64 // how often the node was started, this time included
	Run    string // a random ID of this process
	Term   uint64 // the term of the last entry in its raft log
	Last   uint64 // index of that entry
}

func (s *NodeStart) fields(f *codec.Fields) {
	codec.Uint(f, &s.Number)
	codec.Str(f, &s.Run, nameBytes)
	codec.Uint(f, &s.Term)
	codec.Uint(f, &s.Last)
}

// PeerWelcome answers PeerHello, and describes the answering node with the same fields. The messages of the link's
// purpose follow.
type PeerWelcome struct {
	Version       uint64
	Cluster       string
	Node          string
	Disk          string
	Software      string
	Features      []string
	Client        string
	VersionMax    uint8
	Bootstrap     string
	EncryptionKey []byte
	Start         NodeStart
}

func (*PeerWelcome) Kind() Kind { return KindPeerWelcome }
func (m *PeerWelcome) fields(f *codec.Fields) {
	codec.Uint(f, &m.Version)
	codec.Str(f, &m.Cluster, nameBytes)
	codec.Str(f, &m.Node, nameBytes)
	codec.Str(f, &m.Disk, nameBytes)
	f.Text(&m.Software, nameBytes)
	codec.List(f, &m.Features, featuresMax, feature)
	codec.Str(f, &m.Client, addressBytes)
	codec.Uint(f, &m.VersionMax)
	codec.Str(f, &m.Bootstrap, nameBytes)
	f.Bin(&m.EncryptionKey, encryptionKeyBytes)
	f.Struct(m.Start.fields)
	trialField(f)
}
