package protocol

import "fmt"

// Kinds of messages in this file.
const (
	KindTierGiveUp    Kind = 152 // response: KindOK
	KindTierRemove    Kind = 153 // response: KindTierRemoved
	KindTierRemoved   Kind = 154
	KindArchiveResume Kind = 155 // response: KindOK
	KindTierFind      Kind = 156 // from a node, on a link of purpose control; response: KindOK
)

var tierKinds = []kindInfo{
	requestOf[TierGiveUp]("TIER_GIVE_UP"),
	requestOf[TierRemove]("TIER_REMOVE"),
	answerOf[TierRemoved]("TIER_REMOVED"),
	requestOf[ArchiveResume]("ARCHIVE_RESUME"),
	requestOf[TierFind]("TIER_FIND"),
}

// Limits of the messages about the tier.
const (
	TierLossesMax = 100 // in the status of one node
	TierFindMax   = 256 // names in one TierFind
)

// TierLoss is a range of tiered records that cannot be read and has not been declared lost.
type TierLoss struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	First     int64  `json:"first" doc:"The offset of the first record."`
	Last      int64  `json:"last" doc:"The offset of the last record."`
	Object    string `json:"object" doc:"The first missing or corrupt object."`
	Problem   string `json:"problem" doc:"A human-readable description of the object's problem."`
}

// TierGiveUp declares the tiered records from `first` to `last` permanently lost. It requires `admin`. It fails with
// `conflict` if any of them is readable, or if the range covers only part of a lost object or block.
type TierGiveUp struct {
	Topic     string `json:"topic" max:"255"`
	Partition uint32 `json:"partition"`
	First     int64  `json:"first"`
	Last      int64  `json:"last"`
}

func (*TierGiveUp) Kind() Kind { return KindTierGiveUp }

// AuditDetail implements ChangeRequest.
func (m *TierGiveUp) AuditDetail() (resource, detail string) {
	return m.Topic, fmt.Sprintf("partition %d, offsets %d-%d", m.Partition, m.First, m.Last)
}

// TierRemove spends a few seconds deleting the objects that another cluster left in the bucket. It requires `admin`,
// and fails with `conflict` if the objects must stay.
type TierRemove struct {
	Cluster     string `json:"cluster" max:"128"`
	WithArchive bool   `json:"with_archive"` // Also delete that cluster's archive.
}

func (*TierRemove) Kind() Kind { return KindTierRemove }

// AuditDetail implements ChangeRequest.
func (m *TierRemove) AuditDetail() (resource, detail string) {
	return m.Cluster, fmt.Sprintf("with its archive %v", m.WithArchive)
}

// TierRemoved is the response to TIER_REMOVE.
type TierRemoved struct {
	Objects uint64 `json:"objects"` // The number of deleted objects.
	More    bool   `json:"more"`    // Repeat the request to delete the rest.
}

func (*TierRemoved) Kind() Kind { return KindTierRemoved }

// ArchiveResume declares that no other cluster with this ID needs the bucket, so that deletions resume. It requires
// `admin`, and fails with `conflict` if deletions are not stopped.
type ArchiveResume struct{}

func (*ArchiveResume) Kind() Kind { return KindArchiveResume }

// AuditDetail implements ChangeRequest.
func (*ArchiveResume) AuditDetail() (resource, detail string) { return "archive", "" }

// TierFind asks a node whether its bucket has objects of the tier or the archive.
type TierFind struct {
	Names []string `json:"names" max:"256,256"`
}

func (*TierFind) Kind() Kind { return KindTierFind }
