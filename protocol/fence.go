package protocol

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file.
const (
	KindFence     Kind = 149 // also sent by the broker and between nodes; response: KindOK
	KindFenceGone Kind = 150 // response: KindOK
	KindUnfence   Kind = 151 // response: KindOK
)

var fenceKinds = []kindInfo{
	kindOf[Fence]("FENCE"),
	requestOf[FenceGone]("FENCE_GONE"),
	requestOf[Unfence]("UNFENCE"),
}

// Limits of fences.
const (
	FencesMax           = 32 // the most fences that a cluster or a client keeps
	FenceSignerBytesMax = 32 << 10
	FenceSignatureMax   = 2 << 10
)

// Fence is an administrator's signed statement that one cluster replaces another. Presenting it requires no permission.
// The receiver responds with `invalid` unless the signer could currently connect to it with `admin`.
//
//   - The new cluster stores a statement that its signer sends, and passes it to clients in WELCOME and as a frame with
//     request ID 0.
//   - A client that holds a statement against the cluster named in WELCOME sends it as its first request. After
//     `invalid` or `conflict`, it may use that cluster. After any other response, it tries the next server.
//   - The old cluster is then fenced. It rejects writes, and refuses clients that lack `admin` and `observe` with
//     `no_quorum`.
type Fence struct {
	Old    string // The ID of the replaced cluster.
	New    string // The ID of the new cluster.
	Epoch  uint32 // The epoch of the new cluster.
	Signer []byte // The administrator's certificate and its intermediates, in DER.

	// ECDSA or PKCS #1 v1.5 with SHA-256, or Ed25519, over the lines `waxwing statement 1`, `fence 1`, `old "OLD"`,
	// `new "NEW"` and `epoch EPOCH`, each ending in a line feed.
	Signature []byte
}

func (*Fence) Kind() Kind { return KindFence }
func (m *Fence) fields(f *codec.Fields) {
	codec.Str(f, &m.Old, nameBytes)
	codec.Str(f, &m.New, nameBytes)
	codec.Uint(f, &m.Epoch)
	f.Bin(&m.Signer, FenceSignerBytesMax)
	f.Bin(&m.Signature, FenceSignatureMax)
}

// Statement returns what is signed.
func (m *Fence) Statement() []byte {
	return fmt.Appendf(nil, "fence 1\nold %q\nnew %q\nepoch %d\n", m.Old, m.New, m.Epoch)
}

// AuditDetail implements ChangeRequest.
func (m *Fence) AuditDetail() (resource, detail string) { return m.Old, "replaced by " + m.New }

// FenceGone declares that a replaced cluster will never confirm its fence, so that the status stops reporting it. It
// requires `admin`.
type FenceGone struct {
	Old string `json:"old" max:"128"` // The ID of the replaced cluster.
}

func (*FenceGone) Kind() Kind { return KindFenceGone }

// AuditDetail implements ChangeRequest.
func (m *FenceGone) AuditDetail() (resource, detail string) { return m.Old, "" }

// Unfence returns a fenced cluster to service. It requires `admin`. The cluster then rejects every FENCE in favor of
// the cluster that had replaced it.
type Unfence struct{}

func (*Unfence) Kind() Kind { return KindUnfence }

// AuditDetail implements ChangeRequest.
func (*Unfence) AuditDetail() (resource, detail string) { return "", "" }
